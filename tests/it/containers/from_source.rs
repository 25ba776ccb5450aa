//! What the build of the image from source repeats from other files. That build is too long for a test.

const CONTAINERFILE: &str = include_str!("../../../node/package/Containerfile");

#[test]
fn the_image_is_compiled_by_the_toolchain_of_the_workspace() {
    let toolchain = include_str!("../../../rust-toolchain.toml");
    let channel = toolchain.lines().find_map(|line| line.strip_prefix("channel = "));
    let image = format!("/rust:{}-", channel.expect("a channel").trim_matches('"'));
    assert!(CONTAINERFILE.contains(&image), "RUST_BASE lacks {image}");
}

#[test]
fn the_quick_start_pushes_the_tag_that_the_chart_pulls() {
    let chart = include_str!("../../../node/package/chart/Chart.yaml");
    let version = chart.lines().find_map(|line| line.strip_prefix("appVersion: "));
    let version = version.expect("a version").trim_matches('"');
    let page = include_str!("../../../docs/src/kubernetes/quick-start.md");
    let tags: Vec<_> = page.split("/troop:").skip(1).collect();
    assert!(!tags.is_empty());
    assert!(tags.iter().all(|tag| tag.starts_with(version)), "write {version}");
}

#[test]
fn the_context_has_every_member_of_the_workspace() {
    let manifest = include_str!("../../../Cargo.toml").lines();
    let members = manifest
        .skip_while(|line| *line != "members = [")
        .take_while(|line| *line != "]");
    let members: Vec<_> = members.filter_map(|line| line.split('"').nth(1)).collect();
    assert!(!members.is_empty());
    for member in members {
        let mut rules = include_str!("../../../.dockerignore").lines();
        let last = rules.rfind(|rule| std::path::Path::new(member).starts_with(rule.trim_start_matches('!')));
        assert!(last.is_some_and(|rule| rule.starts_with('!')), "{member}");
    }
}
