//! `troop config …` against a fake node.

use super::*;
use std::path::PathBuf;

struct TempFile(PathBuf);

impl TempFile {
    fn new(name: &str, text: &str) -> Self {
        let path = std::env::temp_dir().join(format!("troop-cli-{}-{name}", std::process::id()));
        std::fs::write(&path, text).unwrap();
        TempFile(path)
    }

    fn path(&self) -> &str {
        self.0.to_str().unwrap()
    }
}

impl Drop for TempFile {
    fn drop(&mut self) {
        let _ = std::fs::remove_file(&self.0);
    }
}

const ONE_SERVICE: &str = "_format_version: '3.0'\nservices:\n- name: s\n  host: h\n";
const EMPTY: &str = "{\"revision\":7,\"router_flavor\":\"traditional_compatible\"}\n";
/// A response without a preview.
const NO_IMPACT: (u16, &str) = (200, "{}");

/// Runs a command against a node with these responses. Returns its result and the requests.
fn run(command: &[&str], responses: Vec<(u16, &'static str)>) -> (CommandResult, Vec<String>) {
    let (address, node) = node(responses);
    let result = run_command(&[&["config"], command, &["--admin", &address]].concat());
    (result, node.join().unwrap())
}

#[test]
fn a_file_is_validated_without_a_node() {
    let good = TempFile::new("good.yaml", ONE_SERVICE);
    let result = run_command(&["config", "validate", good.path()]);
    assert_eq!(
        (result.code, result.output.as_str()),
        (0, "valid: 1 entity\n"),
        "{}",
        result.errors
    );
    let bad = TempFile::new(
        "bad.yaml",
        "_format_version: '3.0'\nservices:\n- host: 5\n- host: h\n  port: x\n",
    );
    let result = run_command(&["config", "validate", bad.path()]);
    assert_eq!(result.code, 1);
    assert!(
        result.errors.contains("2 error(s)") && result.errors.contains("line 3"),
        "{}",
        result.errors
    );
    let result = run_command(&["config", "validate", "/nowhere.yaml"]);
    assert_eq!(result.code, 1);
    assert!(result.errors.contains("/nowhere.yaml"), "{}", result.errors);
}

#[test]
fn a_file_is_validated_without_its_variables_and_not_applied() {
    let service = "_format_version: '3.0'\nservices:\n- name: s\n  host: ${{ env \"DECK_TROOP_HOST\" }}\n";
    let file = TempFile::new("variables.yaml", service);
    let result = run_command(&["config", "validate", file.path()]);
    assert_eq!((result.code, result.output.as_str()), (0, "valid: 1 entity\n"));
    let missing = "environment variable 'DECK_TROOP_HOST' is not set";
    assert!(result.errors.contains(missing), "{}", result.errors);
    let (result, requests) = run(&["apply", file.path()], Vec::new());
    assert_eq!((result.code, requests.len()), (1, 0));
    assert!(result.errors.contains(missing), "{}", result.errors);

    let port = format!("{service}  port: ${{{{ env \"DECK_TROOP_PORT\" | toInt }}}}\n");
    let file = TempFile::new("port.yaml", &port);
    let result = run_command(&["config", "validate", file.path()]);
    assert_eq!(result.code, 0, "{}", result.errors);
    assert!(result.output.starts_with("valid, as far as"), "{}", result.output);
    let file = TempFile::new("port-and-more.yaml", &format!("{port}  retries: many\n"));
    let result = run_command(&["config", "validate", file.path()]);
    assert_eq!(result.code, 1);
    assert!(result.errors.contains("1 error(s)"), "{}", result.errors);
}

#[test]
fn several_files_and_folders_are_one_configuration() {
    let folder = std::env::temp_dir().join(format!("troop-cli-{}-several", std::process::id()));
    std::fs::create_dir_all(&folder).unwrap();
    std::fs::write(folder.join("a.yaml"), ONE_SERVICE).unwrap();
    let routes = "_format_version: '3.0'\nroutes:\n- name: r\n  paths: [/]\n  service: s\n";
    let routes = TempFile::new("routes.yaml", routes);
    let folder_path = folder.to_str().unwrap();
    let valid = run_command(&["config", "validate", routes.path(), folder_path]);
    let copy = TempFile::new("copy.yaml", ONE_SERVICE);
    let twice = run_command(&["config", "validate", copy.path(), folder_path]);
    std::fs::remove_dir_all(&folder).unwrap();
    assert_eq!(valid.output, "valid: 2 entities\n", "{}", valid.errors);
    assert_eq!(twice.code, 1);
    assert!(
        twice.errors.contains("a.yaml: services[0]: uniqueness violation"),
        "{}",
        twice.errors
    );
}

#[test]
fn a_warning_fails_only_with_the_flag() {
    let file = TempFile::new("star.yaml", "_format_version: '3.0'\nroutes: [{paths: ['/a/*']}]");
    assert_eq!(run_command(&["config", "validate", file.path()]).code, 0);
    let strict = run_command(&["config", "validate", "--fail-on-warnings", file.path()]);
    assert_eq!(strict.code, 1);
    assert!(strict.errors.contains("[literal-path]"), "{}", strict.errors);
    for (accepted, code) in [("literal-path", 0), ("no-effect", 1)] {
        let flag = format!("--accept-warning={accepted}");
        let words = ["config", "validate", "--fail-on-warnings", &flag, file.path()];
        assert_eq!(run_command(&words).code, code);
    }
}

#[test]
fn a_duplicate_field_is_a_warning() {
    let twice = TempFile::new(
        "twice.yaml",
        "_format_version: '3.0'\nservices:\n- host: a\n  host: b\n",
    );
    let result = run_command(&["config", "validate", twice.path()]);
    assert_eq!(result.code, 0);
    assert!(
        result.errors.contains("warning") && result.errors.contains("line"),
        "{}",
        result.errors
    );
}

const MIXED: &str = "_format_version: '3.0'\nroutes:\n- name: form\n  paths: [/a]\n- name: sentence\n  expression: http.path == \"/b\"\n";

#[test]
fn a_file_is_validated_for_the_router_flavor_of_the_node() {
    let file = TempFile::new("mixed.yaml", MIXED);
    let expressions = (200, "{\"revision\":7,\"router_flavor\":\"expressions\"}\n");
    let (result, _) = run(&["diff", file.path()], vec![expressions, NO_IMPACT]);
    assert_eq!(result.code, 2, "{}", result.errors);
    let end = "2 to create, 0 to update, 0 to delete\n";
    assert!(result.output.ends_with(end), "{}", result.output);

    let traditional = (200, "{\"revision\":7,\"router_flavor\":\"traditional\"}\n");
    let (result, _) = run(&["diff", file.path()], vec![traditional]);
    assert_eq!(result.code, 1);
    assert!(
        result.errors.contains("routes[1].expression: unknown field"),
        "{}",
        result.errors
    );

    let result = run_command(&["config", "validate", file.path()]);
    assert_eq!(result.code, 0, "{}", result.errors);
    assert!(
        result.errors.contains("router_flavor = expressions"),
        "{}",
        result.errors
    );
}

#[test]
fn a_file_with_a_select_tag_may_refer_to_records_that_only_the_cluster_has() {
    let file = TempFile::new(
        "partial.yaml",
        "_format_version: '3.0'\nroutes:\n- name: r\n  paths: [/]\n  service: s\n",
    );
    let cluster = "{\"revision\":7,\"router_flavor\":\"traditional_compatible\"}\n[\"services\",{\"id\":\"00000001-1111-4111-8111-111111111111\",\"name\":\"s\"}]\n";
    let tagged = [file.path(), "--select-tag", "mine"];
    let (result, _) = run(
        &[&["diff"], &tagged[..]].concat(),
        vec![(200, EMPTY), (200, cluster), NO_IMPACT],
    );
    assert_eq!(result.code, 2, "{}", result.errors);
    let end = "1 to create, 0 to update, 0 to delete\n";
    assert!(result.output.ends_with(end), "{}", result.output);

    let result = run_command(&[&["config", "validate"], &tagged[..]].concat());
    assert_eq!(result.code, 0, "{}", result.errors);
    assert!(
        result.errors.contains("routes[0].service: refers to a record"),
        "{}",
        result.errors
    );
    let result = run_command(&["config", "validate", file.path()]);
    assert!(
        result.errors.contains("no such entry in 'services'"),
        "{}",
        result.errors
    );
}

#[test]
fn a_difference_is_exit_code_2_and_none_is_0() {
    let file = TempFile::new("diff.yaml", ONE_SERVICE);
    let (result, requests) = run(&["diff", file.path()], vec![(200, EMPTY), NO_IMPACT]);
    assert!(requests[1].starts_with("POST /troop/impact {"), "{requests:?}");
    assert_eq!(result.code, 2);
    assert!(result.output.starts_with("+ services s ("), "{}", result.output);
    assert!(
        result
            .output
            .ends_with("the node has sent no preview\n\n1 to create, 0 to update, 0 to delete\n"),
        "{}",
        result.output
    );
    let nothing = TempFile::new("nothing.yaml", "_format_version: '3.0'\n");
    let (result, _) = run(&["diff", nothing.path()], vec![(200, EMPTY)]);
    assert_eq!(
        (result.code, result.output.as_str()),
        (0, "0 to create, 0 to update, 0 to delete\n")
    );
    let (result, _) = run(
        &["diff", file.path(), "--output", "json"],
        vec![(200, EMPTY), NO_IMPACT],
    );
    let document: serde_json::Value = serde_json::from_str(&result.output).unwrap();
    assert_eq!((result.code, &document["create"]), (2, &1.into()));
}

#[test]
fn a_dry_run_changes_nothing() {
    let file = TempFile::new("dry.yaml", ONE_SERVICE);
    let (result, requests) = run(
        &["apply", file.path(), "--dry-run"],
        vec![(200, EMPTY), OPENED, ADDED, (200, "{\"revision\":7}"), NO_IMPACT],
    );
    let is_dry = |request: &String| request.contains("?dry_run=1 ");
    assert!(requests[1..4].iter().all(is_dry), "{requests:?}");
    assert!(requests[4].starts_with("POST /troop/impact {"), "{requests:?}");
    assert_eq!(result.code, 0, "{}", result.errors);
    assert!(result.output.contains("1 to create"), "{}", result.output);
}

const OPENED: (u16, &str) = (201, "{\"id\":\"a1\"}");
const ADDED: (u16, &str) = (200, "{\"changes\":1}");

#[test]
fn a_file_is_applied_on_the_revision_that_it_was_compared_with() {
    let file = TempFile::new("apply.yaml", ONE_SERVICE);
    let responses = vec![
        (200, EMPTY),
        NO_IMPACT,
        OPENED,
        ADDED,
        (200, "{\"revision\":9,\"changes\":1}"),
    ];
    let (result, requests) = run(&["apply", file.path()], responses);
    let (listed, counts) = result.output.split_once('\n').unwrap_or_default();
    assert!(listed.starts_with("+ services s ("), "{}", result.errors);
    assert_eq!(counts, "1 created, 0 updated, 0 deleted, at revision 9\n");
    assert_eq!(result.code, 0);
    assert_eq!(requests[2], "POST /troop/changes {\"revision\":7}");
    assert!(
        requests[3].starts_with("POST /troop/changes/a1 {\"changes\":[{\"after\":{"),
        "{}",
        requests[3]
    );
    assert_eq!(requests[4], "POST /troop/changes/a1/commit {}");
}

#[test]
fn a_file_is_compared_again_when_others_changed_the_configuration() {
    let file = TempFile::new("again.yaml", ONE_SERVICE);
    let refused = (409, "{\"message\":\"others changed the configuration\"}");
    let created = (200, "{\"revision\":9}");
    let responses = vec![
        (200, EMPTY),
        NO_IMPACT,
        OPENED,
        ADDED,
        refused,
        (200, EMPTY),
        NO_IMPACT,
        OPENED,
        ADDED,
        created,
    ];
    let (result, requests) = run(&["apply", file.path()], responses);
    assert_eq!((result.code, requests.len()), (0, 10), "{}", result.errors);
}

#[test]
fn a_preview_that_fails_is_no_consent() {
    let file = TempFile::new("unchecked.yaml", ONE_SERVICE);
    let cluster = "{\"revision\":7,\"router_flavor\":\"traditional_compatible\"}\n[\"services\",{\"id\":\"00000001-1111-4111-8111-111111111111\",\"name\":\"s\"}]\n";
    let busy = (503, "{\"message\":\"this node is busy\"}");
    let responses = vec![(200, cluster), busy, OPENED, ADDED, (200, "{\"revision\":7}")];
    let (result, requests) = run(&["apply", file.path()], responses);
    assert_eq!(result.code, exit::UNKNOWN_IMPACT, "{}", result.errors);
    assert!(
        result.errors.contains("is busy") && result.errors.contains("--yes"),
        "{}",
        result.errors
    );
    assert!(
        requests[2..].iter().all(|request| request.contains("dry_run=1")),
        "{requests:?}"
    );
}

#[test]
fn a_refused_change_set_is_deleted() {
    let file = TempFile::new("refused.yaml", ONE_SERVICE);
    let refused = (400, "{\"message\":\"operation 0: schema violation\"}");
    let (result, requests) = run(
        &["apply", file.path()],
        vec![(200, EMPTY), NO_IMPACT, OPENED, refused, (204, "")],
    );
    assert_eq!(
        (result.code, requests[4].as_str()),
        (1, "DELETE /troop/changes/a1")
    );
    assert!(
        result.errors.contains("operation 0: schema violation"),
        "{}",
        result.errors
    );
}

#[test]
fn an_export_applies_without_a_difference() {
    const ONE: &str = concat!(
        "{\"revision\":7,\"router_flavor\":\"traditional_compatible\"}\n",
        "[\"consumers\",{\"id\":\"00000001-1111-4111-8111-111111111111\",\"username\":\"c\",\"custom_id\":null,",
        "\"tags\":null,\"created_at\":1,\"updated_at\":1}]\n"
    );
    let (result, _) = run(&["export"], vec![(200, ONE)]);
    assert_eq!(result.code, 0, "{}", result.errors);
    assert!(result.output.contains("username: c"), "{}", result.output);
    let file = TempFile::new("export.yaml", &result.output);
    let (result, _) = run(&["diff", file.path()], vec![(200, ONE)]);
    assert_eq!(result.code, 0, "{}{}", result.output, result.errors);
}

#[test]
fn an_export_of_a_part_applies_without_deleting_the_rest() {
    const TWO: &str = concat!(
        "{\"revision\":7,\"router_flavor\":\"traditional_compatible\"}\n",
        "[\"consumers\",{\"id\":\"00000001-1111-4111-8111-111111111111\",\"username\":\"mine\",\"custom_id\":null,",
        "\"tags\":[\"a\"],\"created_at\":1,\"updated_at\":1}]\n",
        "[\"consumers\",{\"id\":\"00000002-1111-4111-8111-111111111111\",\"username\":\"other\",\"custom_id\":null,",
        "\"tags\":null,\"created_at\":1,\"updated_at\":1}]\n"
    );
    let (result, _) = run(&["export", "--select-tag", "a"], vec![(200, EMPTY), (200, TWO)]);
    assert!(
        result.output.contains("mine") && !result.output.contains("other"),
        "{}{}",
        result.output,
        result.errors
    );
    let file = TempFile::new("export-tagged.yaml", &result.output);
    let (result, _) = run(&["diff", file.path()], vec![(200, EMPTY), (200, TWO)]);
    assert_eq!(result.code, 0, "{}{}", result.output, result.errors);
}

/// A service, a consumer with a key, and two plugins for the consumer, one of them only for the service.
const ONE_CONSUMER: &str = concat!(
    "{\"revision\":7,\"router_flavor\":\"traditional_compatible\"}\n",
    "[\"services\",{\"id\":\"00000001-1111-4111-8111-111111111111\",\"name\":\"old\",\"host\":\"h\"}]\n",
    "[\"consumers\",{\"id\":\"00000002-1111-4111-8111-111111111111\",\"username\":\"shop\"}]\n",
    "[\"keyauth_credentials\",{\"id\":\"00000003-1111-4111-8111-111111111111\",\"key\":\"sesame\",",
    "\"consumer\":{\"id\":\"00000002-1111-4111-8111-111111111111\"}}]\n",
    "[\"plugins\",{\"id\":\"00000004-1111-4111-8111-111111111111\",\"name\":\"acl\",\"service\":null,",
    "\"consumer\":{\"id\":\"00000002-1111-4111-8111-111111111111\"}}]\n",
    "[\"plugins\",{\"id\":\"00000005-1111-4111-8111-111111111111\",\"name\":\"acl\",",
    "\"service\":{\"id\":\"00000001-1111-4111-8111-111111111111\"},",
    "\"consumer\":{\"id\":\"00000002-1111-4111-8111-111111111111\"}}]\n",
);

#[test]
fn consumers_are_neither_compared_nor_written_if_they_are_skipped() {
    let new_one = "_format_version: '3.0'\nconsumers:\n- username: new\n";
    let file = TempFile::new("skip.yaml", new_one);
    let (result, _) = run(
        &["diff", file.path(), "--skip-consumers"],
        vec![(200, ONE_CONSUMER), NO_IMPACT],
    );
    assert_eq!(result.code, 2, "{}", result.errors);
    // The plugin for the deleted service is deleted too, because nothing may refer to a deleted service.
    for part in [
        "- services old",
        "(00000005-",
        "0 to create, 0 to update, 2 to delete\n",
    ] {
        assert!(result.output.contains(part), "{}", result.output);
    }
    let (result, _) = run(&["export", "--skip-consumers"], vec![(200, ONE_CONSUMER)]);
    assert!(result.output.contains("name: old"), "{}", result.errors);
    for skipped in ["shop", "sesame", "acl"] {
        assert!(!result.output.contains(skipped), "{}", result.output);
    }
}

#[test]
fn skipped_consumers_are_downloaded_only_if_the_file_needs_them() {
    const WITHOUT: &str =
        "{\"revision\":7,\"router_flavor\":\"traditional_compatible\",\"omits_consumers\":true}\n";
    let file = TempFile::new("without.yaml", ONE_SERVICE);
    let (result, requests) = run(
        &["diff", file.path(), "--skip-consumers"],
        vec![(200, WITHOUT), NO_IMPACT],
    );
    assert!(
        result.code == 2 && requests[0].contains("skip_consumers=1"),
        "{}",
        result.errors
    );
    let file = TempFile::new(
        "refers.yaml",
        &format!("{ONE_SERVICE}keyauth_credentials:\n- consumer: shop\n  key: k\n"),
    );
    let command = ["diff", file.path(), "--skip-consumers", "--select-tag", "a"];
    let (result, requests) = run(
        &command,
        vec![(200, WITHOUT), (200, WITHOUT), (200, ONE_CONSUMER), NO_IMPACT],
    );
    assert!(
        result.code == 2 && !requests[2].contains("skip_consumers"),
        "{}",
        result.errors
    );
}

#[test]
fn a_format_is_not_taken_for_the_name_of_a_file() {
    let (result, requests) = run(&["export", "-o", "json"], Vec::new());
    assert_eq!((result.code, requests.len()), (exit::USAGE, 0));
    assert!(result.errors.contains("write --format json"), "{}", result.errors);
}

#[test]
fn an_export_without_secrets_says_so() {
    const MASKED: &str = "{\"revision\":7,\"router_flavor\":\"traditional_compatible\"}\n[\"keyauth_credentials\",{\"id\":\"00000001-1111-4111-8111-111111111111\",\"key\":\"******\"}]\n";
    for (records, is_masked) in [(MASKED, true), (EMPTY, false)] {
        let (result, _) = run(&["export"], vec![(200, records)]);
        assert_eq!(result.code, 0, "{}", result.errors);
        let warned = result.errors.contains("does not see secrets");
        assert_eq!(warned, is_masked, "{}", result.errors);
    }
}

#[test]
fn an_export_has_the_format_of_the_output() {
    let (result, _) = run(&["export", "--output", "json"], vec![(200, EMPTY)]);
    let document: serde_json::Value = serde_json::from_str(&result.output).unwrap();
    assert!(document["_format_version"].is_string(), "{document}");
}

#[test]
fn only_the_owner_can_read_an_exported_file() {
    use std::os::unix::fs::PermissionsExt;
    let file = TempFile::new("private.yaml", "an older export");
    std::fs::set_permissions(&file.0, std::fs::Permissions::from_mode(0o644)).unwrap();
    let (result, _) = run(&["export", "--file", file.path()], vec![(200, EMPTY)]);
    assert_eq!(result.code, 0, "{}", result.errors);
    assert_eq!(
        std::fs::metadata(&file.0).unwrap().permissions().mode() & 0o777,
        0o600
    );
}

#[test]
fn each_warning_that_fails_a_command_has_its_own_line() {
    let file = TempFile::new(
        "stars\n.yaml",
        "_format_version: '3.0'\nroutes: [{paths: ['/a/*']}, {paths: ['/b/*']}]",
    );
    let result = run_command(&["config", "validate", "--fail-on-warnings", file.path()]);
    let (first, warnings) = result.errors.split_once('\n').unwrap();
    let count = warnings.lines().count();
    assert_eq!(
        first,
        format!("troop: {count} warning(s) with --fail-on-warnings")
    );
    assert!(
        count >= 2 && warnings.lines().all(|line| line.contains("stars\\n.yaml")),
        "{warnings}"
    );
}

#[test]
fn an_openapi_document_is_refused_with_the_command_that_converts_it() {
    let file = TempFile::new("openapi.yaml", "openapi: 3.0.3\ninfo: {title: a}\npaths: {}\n");
    for result in [
        run_command(&["config", "validate", file.path()]),
        run(&["diff", file.path()], vec![(200, EMPTY)]).0,
        run(&["apply", file.path()], vec![(200, EMPTY)]).0,
    ] {
        let hint = format!("`troop config from-openapi {}`", file.path());
        assert!(
            result.code == 1 && result.errors.contains(&hint),
            "{}",
            result.errors
        );
    }
}

#[test]
fn the_help_of_export_says_what_deck_cannot_read() {
    let help = run_command(&["config", "export", "--help"]).output;
    assert!(
        help.contains("decK cannot read") && !help.contains("decK can read"),
        "{help}"
    );
}

const WITH_KEY: &str = r#"{"revision":7,"router_flavor":"traditional_compatible"}
["consumers",{"id":"00000001-1111-4111-8111-111111111111","username":"c","custom_id":null,"tags":null,"created_at":1,"updated_at":1}]
["keyauth_credentials",{"id":"00000002-1111-4111-8111-111111111111","consumer":{"id":"00000001-1111-4111-8111-111111111111"},"key":"se\\same\"","tags":null,"created_at":1}]
"#;

#[test]
fn a_minimal_export_applies_only_with_its_secrets() {
    use std::os::unix::fs::PermissionsExt;
    let secrets = TempFile::new("minimal-secrets.yaml", "");
    let (result, _) = run(
        &["export", "--minimal", "--secrets-file", secrets.path()],
        vec![(200, WITH_KEY)],
    );
    let expected = r#"_format_version: "3.0"
consumers:
- username: c
  keyauth_credentials:
  - key: "${{ env 'DECK_CONSUMER_C_KEYAUTH_A3431AB3_KEY' | escape }}"
    id: 00000002-1111-4111-8111-111111111111
"#;
    assert_eq!((result.output.as_str(), result.errors.as_str()), (expected, ""));
    assert_eq!(secrets.0.metadata().unwrap().permissions().mode() & 0o777, 0o600);
    let file = TempFile::new("minimal.yaml", expected);
    let (result, _) = run(
        &["diff", file.path(), "--secrets-file", secrets.path()],
        vec![(200, WITH_KEY)],
    );
    assert_eq!(result.code, 0, "{}{}", result.output, result.errors);
    let (result, _) = run(&["apply", file.path()], Vec::new());
    assert!(
        result.code == 1 && result.errors.contains("--secrets-file"),
        "{}",
        result.errors
    );
}

#[test]
fn a_file_that_an_older_release_exported_still_applies() {
    let file = TempFile::new(
        "numbered.yaml",
        r#"_format_version: "3.0"
consumers:
- username: c
  keyauth_credentials:
  - key: "${{ env 'DECK_CONSUMER_C_KEYAUTH_KEY__2' | escape }}"
"#,
    );
    let secrets = TempFile::new(
        "numbered-secrets.yaml",
        r#"DECK_CONSUMER_C_KEYAUTH_KEY__2: "se\\same\"""#,
    );
    let (result, _) = run(
        &["diff", file.path(), "--secrets-file", secrets.path()],
        vec![(200, WITH_KEY)],
    );
    assert_eq!(result.code, 0, "{}{}", result.output, result.errors);
}

#[test]
fn a_secret_that_breaks_out_of_its_field_is_not_printed() {
    let text = "_format_version: '3.0'\nconsumers:\n- username: c\n  keyauth_credentials:\n  - {key: ${{ env `DECK_A` }}}\n";
    let file = TempFile::new("unquoted.yaml", text);
    let secrets = TempFile::new("unquoted.env", "DECK_A=a,Sesame7");
    let result = run_command(&[
        "config",
        "validate",
        file.path(),
        "--secrets-file",
        secrets.path(),
    ]);
    assert!(
        result.errors.contains("******: unknown field"),
        "{}",
        result.errors
    );
}

#[test]
fn a_name_that_a_secrets_file_repeats_is_a_warning() {
    let file = TempFile::new("repeated.yaml", ONE_SERVICE);
    let secrets = TempFile::new("repeated-secrets.yaml", "DECK_A: sesame\nDECK_A: sesame2\n");
    for (flags, is_valid) in [(&[][..], true), (&["--fail-on-warnings"][..], false)] {
        let command = [
            "config",
            "validate",
            file.path(),
            "--secrets-file",
            secrets.path(),
        ];
        let result = run_command(&[&command[..], flags].concat());
        assert_eq!(result.code == 0, is_valid, "{}", result.errors);
        assert!(
            result
                .errors
                .contains("DECK_A is set on line 1 and again on line 2")
                && !result.errors.contains("sesame"),
            "{}",
            result.errors
        );
    }
}

#[test]
fn a_minimal_export_says_when_it_is_not_enough_to_restore_the_cluster() {
    let masked: &str = WITH_KEY.replace(r#"se\\same\""#, "******").leak();
    let invalid: &str = WITH_KEY.replace(r#""username":"c""#, r#""username":null"#).leak();
    for (records, code, message) in [
        (WITH_KEY, 0, "1 secret(s) were replaced"),
        (masked, 1, "a token whose role sees secrets"),
        (invalid, 0, "applying this export would fail"),
    ] {
        let (result, _) = run(&["export", "--minimal"], vec![(200, records)]);
        assert!(
            result.code == code && result.errors.contains(message),
            "{}",
            result.errors
        );
    }
    let (result, _) = run(
        &["export", "--minimal", "-o", "a", "--secrets-file", "./a"],
        Vec::new(),
    );
    assert!(result.errors.contains("different files"), "{}", result.errors);
}

#[test]
fn errors_about_a_secrets_file_do_not_quote_it() {
    let file = TempFile::new("without-secrets.yaml", ONE_SERVICE);
    for text in [
        "DECK_A=sesame # a",
        "DECK_A: *sesame",
        "DECK_A: [sesame]",
        "DECK_A = sesame:",
        "DECK_A: 010",
        "",
    ] {
        let secrets = TempFile::new("wrong-secrets.yaml", text);
        let result = run_command(&[
            "config",
            "validate",
            file.path(),
            "--secrets-file",
            secrets.path(),
        ]);
        assert_eq!(result.code, 1, "{text}");
        assert!(
            result.errors.contains("in quotes") && !result.errors.contains("sesame"),
            "{}",
            result.errors
        );
    }
}

#[test]
fn apply_waits_while_the_node_loads_the_stored_changes() {
    let (file, listener) = (
        TempFile::new("loading.yaml", ONE_SERVICE),
        TcpListener::bind("127.0.0.1:0").unwrap(),
    );
    let (address, is_served) = (
        listener.local_addr().unwrap().to_string(),
        Arc::new(AtomicBool::new(false)),
    );
    let serves = Arc::clone(&is_served);
    std::thread::spawn(move || {
        let mut served_revisions = [7, 7].into_iter();
        for mut connection in listener.incoming().flatten() {
            let line = request(&mut connection);
            let (status, body) = match line.split(' ').take(2).collect::<Vec<_>>()[..] {
                ["GET", path] if path.starts_with("/troop/status") => {
                    let revision = served_revisions.next().unwrap_or(8);
                    serves.store(revision == 8, Ordering::SeqCst);
                    (200, format!(r#"{{"served_revision":{revision}}}"#))
                }
                ["GET", "/troop/changes/a"] => (200, r#"{"state":"made","revision":8}"#.to_owned()),
                ["POST", "/troop/changes/a/commit"] => (504, "{}".to_owned()),
                ["POST", "/troop/changes" | "/troop/changes/a"] => (200, r#"{"id":"a"}"#.to_owned()),
                [_, path] if path.starts_with("/troop/records") => (200, EMPTY.to_owned()),
                _ => (404, "{}".to_owned()),
            };
            write!(
                connection,
                "HTTP/1.1 {status} X\r\nContent-Length: {}\r\n\r\n{body}",
                body.len()
            )
            .unwrap();
        }
    });
    let result = run_command(&["config", "apply", file.path(), "--yes", "--admin", &address]);
    assert_eq!(result.code, exit::OK, "{}", result.errors);
    assert!(
        is_served.load(Ordering::SeqCst) && result.errors.contains("was lost"),
        "{}",
        result.errors
    );
}

#[test]
fn apply_without_a_change_waits_while_the_node_loads_what_another_command_has_stored() {
    let file = TempFile::new("stored.yaml", "_format_version: '3.0'\n");
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = listener.local_addr().unwrap().to_string();
    let is_served = Arc::new(AtomicBool::new(false));
    let serves = Arc::clone(&is_served);
    std::thread::spawn(move || {
        let mut served_revisions = [6, 6].into_iter();
        for mut connection in listener.incoming().flatten() {
            let line = request(&mut connection);
            let (status, body) = if line.starts_with("GET /troop/status") {
                let revision = served_revisions.next().unwrap_or(7);
                serves.store(revision == 7, Ordering::SeqCst);
                (200, format!(r#"{{"served_revision":{revision}}}"#))
            } else if line.contains(" /troop/records") {
                (200, EMPTY.to_owned())
            } else {
                (404, "{}".to_owned())
            };
            let length = body.len();
            write!(
                connection,
                "HTTP/1.1 {status} X\r\nContent-Length: {length}\r\n\r\n{body}"
            )
            .unwrap();
        }
    });
    let result = run_command(&["config", "apply", file.path(), "--admin", &address]);
    assert_eq!(result.output, "nothing to change\n", "{}", result.errors);
    assert!(is_served.load(Ordering::SeqCst));
}
