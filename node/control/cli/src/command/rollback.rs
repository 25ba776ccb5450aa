//! `troop config rollback`: shows what it would change, asks, and changes exactly that. If somebody changed one
//! of these records meanwhile, nothing is changed.

use std::io::Write;

use serde_json::{Value, json};

use super::history::{changes, checked, is_confirmed};
use crate::args::{Output, RollbackArgs};
use crate::columns::{cell, print};
use crate::error::CommandError;

const PATH: &str = "/troop/history/rollback";

pub(super) fn run(
    args: &RollbackArgs,
    output: &mut dyn Write,
    errors: &mut dyn Write,
) -> Result<(), CommandError> {
    let target = &args.target;
    let mut body = json!({
        "to": args.to, "only": args.only, "entities": args.entities, "comment": args.comment,
    });
    let preview = checked(target.post(&format!("{PATH}?dry_run=1"), &body)?)?;
    if args.dry_run {
        return print(target.output, &preview, |_| planned(&preview), output);
    }
    if ["create", "update", "delete"]
        .iter()
        .all(|kind| preview[*kind] == 0)
    {
        return print(
            target.output,
            &preview,
            |_| "nothing to change\n".to_owned(),
            output,
        );
    }
    if target.output == Output::Text {
        output.write_all(planned(&preview).as_bytes())?;
        output.flush()?;
    } else if !args.yes {
        // Whoever is asked has to see it. The output is for a program.
        errors.write_all(planned(&preview).as_bytes())?;
    }
    if !args.yes && !is_confirmed("Make these changes? [y/N] ", errors)? {
        return Err(CommandError::Inapplicable("not confirmed".to_owned()));
    }
    body["if_revision"] = preview["revision"].clone();
    // An age would mean a later revision by now.
    if args.to.is_some() && preview["point"].is_u64() {
        body["to"] = preview["point"].clone();
    }
    let made = target.post(PATH, &body)?;
    let text = |made: &Value| format!("done at revision {}\n", cell(made.get("revision")));
    print(target.output, &made, text, output)
}

fn planned(preview: &Value) -> String {
    let mut text = changes(preview);
    let left_alone = preview["left_alone"].as_object().into_iter().flatten();
    let names: Vec<&str> = left_alone.map(|(entity, _)| entity.as_str()).collect();
    if !names.is_empty() {
        text.push_str(&format!(
            "not rolled back: {}\n",
            troop_stdx::escaped(&names.join(", "))
        ));
    }
    text
}
