//! The program `plimsoll`. Its code is a library, which cargo can compile before the crates below it are finished.

fn main() -> std::process::ExitCode {
    plimsoll::main()
}
