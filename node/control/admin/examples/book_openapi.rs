//! A preprocessor of mdBook that writes `reference/openapi.json` among the sources of the manual, from where mdBook
//! copies it. The chapters pass unchanged. `docs/book.toml` names it.

use serde_json::Value;
use std::{env, error::Error, fs, io, path::Path};
use troop_admin::openapi;
use troop_schema::Registry;

fn main() -> Result<(), Box<dyn Error>> {
    // `supports RENDERER` is answered by the exit code.
    if env::args().nth(1).is_some() {
        return Ok(());
    }
    let (context, book): (Value, Value) = serde_json::from_reader(io::stdin().lock())?;
    let root = context["root"].as_str().ok_or("mdBook names no root")?;
    let path = Path::new(root).join("src/reference/openapi.json");

    let plugins = troop_plugins::bundled();
    let registry = Registry::new(plugins.iter().map(|plugin| plugin.schema()).collect())?;
    let text = format!("{:#}\n", openapi::document(&registry));
    // `mdbook serve` builds again after every write.
    if !fs::read_to_string(&path).is_ok_and(|old| old == text) {
        fs::write(&path, text)?;
    }
    Ok(serde_json::to_writer(io::stdout().lock(), &book)?)
}
