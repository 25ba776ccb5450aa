//! The terminal session at the top of the README shows what troop really prints.

use super::{
    markdown::{blocks, read},
    run_examples,
};

/// The session assumes a protected route that has had traffic, and still gets some.
const BEFORE: &str = r#"```sh
troop start --detach --node-name vm
troop route add hello --path /hello
troop plugin enable key-auth --route hello
troop consumer add anna
key=$(troop key create anna)
curl -s -H "apikey: $key" "localhost:8000/hello?n=[1-50]" > /dev/null
curl -s -H "apikey: $key" --rate 50/s "localhost:8000/hello?n=[1-9000]" > /dev/null &
```
"#;
const AFTER: &str = "```sh\nkill $!\n```\n";

/// This part of the output depends on how many requests have arrived. A roll-out can blame the route or its new target.
const VARYING: &str = "9 of 9 requests of route hello";

#[test]
fn the_session_in_the_readme_is_real_output() {
    let blocks = blocks(&read("README.md"));
    let session = blocks.iter().find(|block| block.language == "console").unwrap();
    let mut page = BEFORE.to_owned();
    for step in session.text.split("$ ").skip(1) {
        let (command, output) = step.split_once('\n').unwrap();
        let output = output.replace(VARYING, "…");
        page += &format!("```sh\n{command} || true\n```\n```text\n{output}```\n");
    }
    assert!(page.contains("was aborted"));
    run_examples("README.md", &(page + AFTER));
}
