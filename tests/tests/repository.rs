//! Checks of the sources, pages and scripts. They start no server.

mod architecture;
mod setup_script;
mod tidy;
