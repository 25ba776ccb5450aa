//! Help texts.

use super::run_command;

#[test]
fn the_short_help_of_start_has_a_dozen_flags_and_the_long_one_all() {
    let short = run_command(&["start", "-h"]).output;
    let flags = short.lines().filter(|line| line.trim_start().starts_with('-'));
    // And `--help`.
    assert_eq!(flags.count(), 13, "{short}");
    assert!(
        short.contains("--detach") && short.contains("--help lists all"),
        "{short}"
    );
    let long = run_command(&["start", "--help"]).output;
    for setting in troop_settings::table() {
        assert!(
            long.contains(&format!("--{} ", setting.flag())),
            "{}",
            setting.name
        );
    }
}
