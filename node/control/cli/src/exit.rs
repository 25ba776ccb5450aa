//! Exit codes. Scripts and supervisors depend on them, so a code keeps its meaning. The manual lists the codes with
//! their doc comments.

macro_rules! exit_codes {
    ($($(#[doc = $meaning:literal])+ $name:ident = $code:literal: $summary:literal,)+) => {
        $($(#[doc = $meaning])+ pub const $name: u8 = $code;)+

        /// Each exit code with its explanation for the manual, in Markdown.
        pub const MEANINGS: &[(u8, &str)] = &[$(($name, concat!($($meaning),+)),)+];

        const SUMMARIES: &[(u8, &str)] = &[$(($name, $summary),)+];
    };
}

exit_codes! {
    /// The command succeeded. For `troop start`, the node was stopped. With `--rollout` or `--guard`, the change
    /// passed.
    OK = 0: "The command succeeded.",
    /// The command failed, or the node refused it. For `troop health`, the node serves clients but cannot change the
    /// configuration, which a restart would not help. For `troop import`, some entities were not copied.
    FAILED = 1: "The command failed, or the node refused it.",
    /// The command line or the settings are invalid, and nothing was tried.
    USAGE = 2: "The command line or the settings are invalid.",
    /// `troop config diff` or `troop snapshot diff` found a difference. Unlike an invalid command line, this prints no
    /// error.
    DIFFERS = 2: "`config diff` or `snapshot diff` found a difference.",
    /// The node did not respond. For `troop import`, the cause can also be that Kong did not respond.
    UNREACHABLE = 3: "The node did not respond.",
    /// `troop start` ended because the node was [removed from its cluster](../operate/members.md#remove-a-node). A
    /// supervisor must not start the node again.
    REMOVED = 4: "`start`: the node was removed from its cluster.",
    /// `troop health` found that the node should not receive traffic.
    NOT_READY = 5: "`health`: the node should not receive traffic.",
    /// `troop health` found that the node needs a restart.
    NOT_LIVE = 6: "`health`: the node needs a restart.",
    /// A change was sent but has not finished, or its [outcome is
    /// unknown](../operate/troubleshooting.md#the-outcome-of-a-change-is-unknown). The cluster continues a roll-out or
    /// a guarded change without the command.
    UNKNOWN = 7: "The change has not finished, or its outcome is unknown.",
    /// Nothing was changed. A file, a snapshot or an import would open access or delete most entities, and lacks your
    /// [consent](consent.md). Or [`--fail-on-impact`](preview.md#stop-a-pipeline) stopped a harmful change.
    HARMFUL_IMPACT = 8: "A harmful change lacks --yes, or --fail-on-impact stopped it.",
    /// Nothing was changed. A file, a snapshot or an import could not be checked for what it opens, and lacks your consent.
    /// Or `--fail-on-impact` stopped a change whose effect on traffic could not be determined.
    UNKNOWN_IMPACT = 9: "An unchecked change lacks --yes, or --fail-on-impact stopped it.",
    /// A [roll-out](../guides/safe-changes.md) was aborted, or a guarded change was undone.
    UNDONE = 10: "A roll-out was aborted, or a guarded change was undone.",
    /// The automatic undo of a guarded change failed, so the change is still in effect.
    UNDO_FAILED = 11: "A guarded change could not be undone.",
    /// The cluster could not tell whether the change is safe, or whether its refusals are intended. A guarded change
    /// stays in effect, and a roll-out waits for a confirmation. The output says whether the roll-out is committed
    /// already, and how to confirm or undo the change.
    INCONCLUSIVE = 12: "The cluster could not tell whether the change is safe.",
    /// `troop usage --fail-on-gaps` printed a report that [may lack requests](../guides/usage.md#how-exact-the-figures-are).
    GAPS = 13: "`usage --fail-on-gaps`: the report may lack requests.",
}

/// Returns the list of exit codes for the end of `troop --help`.
pub(crate) fn help() -> String {
    let lines = SUMMARIES
        .iter()
        .map(|(code, summary)| format!("\n  {code:>2}  {summary}"));
    format!("Exit codes:{}", String::from_iter(lines))
}
