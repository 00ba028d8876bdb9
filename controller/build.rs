//! Links the compression libraries of a static RocksDB (`ROCKSDB_STATIC`). Unlike a shared one it does not
//! bring them along. Zstandard comes with its own crate.

use std::env;

fn main() {
    println!("cargo:rerun-if-env-changed=ROCKSDB_STATIC");
    println!("cargo:rerun-if-env-changed=ROCKSDB_LIB_DIR");
    if env::var_os("ROCKSDB_STATIC").is_none() {
        return;
    }
    if let Some(dir) = env::var_os("ROCKSDB_LIB_DIR") {
        println!("cargo:rustc-link-search=native={}", dir.display());
    }
    for library in ["snappy", "lz4", "bz2", "z"] {
        // They come before RocksDB. GNU ld, which Rust uses on arm64, would take only the parts that are already needed.
        println!("cargo:rustc-link-lib=static:-bundle,+whole-archive={library}");
    }
}
