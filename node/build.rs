//! How the binary is linked with LuaJIT and RocksDB.

use std::env;

fn main() {
    println!("cargo::rerun-if-changed=build.rs");
    export_lua_interface();
    refuse_unoptimised_rocksdb();
}

/// Modules in C are not linked with a Lua library: they expect its functions in the process that loads them.
fn export_lua_interface() {
    if env::var("CARGO_CFG_TARGET_OS").is_ok_and(|system| system == "linux") {
        for prefix in ["lua_", "luaL_", "luaJIT_"] {
            println!("cargo::rustc-link-arg-bins=-Wl,--export-dynamic-symbol={prefix}*");
        }
    }
}

/// Cargo's configuration names one archive for all profiles. That of `./ci setup --debug` would make a release build
/// slow without a sign.
fn refuse_unoptimised_rocksdb() {
    println!("cargo::rerun-if-env-changed=ROCKSDB_LIB_DIR");
    let is_release = env::var("PROFILE").is_ok_and(|profile| profile == "release");
    if is_release && env::var("ROCKSDB_LIB_DIR").is_ok_and(|directory| directory.ends_with("-unoptimised")) {
        println!("cargo::error=RocksDB was compiled for debug builds only: run `./ci setup` first");
    }
}
