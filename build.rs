//! Links `src/arenas.c` into the binary: settings of glibc that safe Rust cannot reach.

fn main() {
    println!("cargo::rerun-if-changed=src/arenas.c");
    if std::env::var_os("CARGO_CFG_TARGET_ENV").is_some_and(|env| env == "gnu") {
        // As an object, not as a library: nothing refers to it, and a linker would leave it out.
        for object in cc::Build::new().file("src/arenas.c").compile_intermediates() {
            println!("cargo::rustc-link-arg-bins={}", object.display());
        }
    }
}
