//! Records a release in `tests/released/COMMIT/`, so that later versions are tested against it.
//!
//! `cargo run -p troop-tests --example record_release -- COMMIT BINARY SOURCE_TREE`

use std::{env, fs};
use troop_tests::release::{
    self, data, interface, ledger, level_4, level_5, level_6, level_7, level_8, level_9, voter_change,
};

fn main() {
    let arguments: Vec<String> = env::args().skip(1).collect();
    let [commit, binary, root] = &arguments[..] else {
        panic!("usage: record_release COMMIT BINARY SOURCE_TREE");
    };
    let [binary, root] = [binary, root].map(|path| fs::canonicalize(path).expect("the path exists"));
    let folder = release::folder(commit);
    fs::create_dir_all(&folder).expect("a directory");

    let interface = interface::of(&binary, &root);
    let text: String = interface.iter().flat_map(|line| [line, "\n"]).collect();
    fs::write(folder.join("interface.txt"), text).expect("a file");

    data::record(&binary, &[], &folder, "plain");
    data::record(&binary, &[data::ENCRYPTION_KEY], &folder, "encrypted");
    data::record(&binary, &[], &folder, level_4::NAME);
    data::record(&binary, &[], &folder, level_5::NAME);
    data::record(&binary, &[], &folder, level_6::NAME);
    data::record(&binary, &[], &folder, level_7::NAME);
    data::record(&binary, &[], &folder, level_8::NAME);
    data::record(&binary, &[], &folder, level_9::NAME);
    ledger::record(&binary, &[], &folder, ledger::NAME);
    ledger::record(&binary, &[data::ENCRYPTION_KEY], &folder, ledger::ENCRYPTED_NAME);
    voter_change::record(&binary, &folder);
    let previous = fs::read_to_string(release::latest_file()).expect("the previous release");
    if previous.trim() != commit {
        fs::remove_file(release::folder(previous.trim()).join("interface.txt"))
            .expect("a recorded interface");
    }
    fs::write(release::latest_file(), format!("{commit}\n")).expect("a file");
}
