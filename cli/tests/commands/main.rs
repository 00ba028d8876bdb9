//! The commands, as a terminal and a shell run them. One program, so that it is linked once.

mod certificates;
mod command_line;
mod disks;
mod documents;
mod dry_runs;
mod exports;
mod feature_level;
mod interrupted;
mod local_cluster;
mod log_files;
mod lost_records;
mod members;
mod mistaken;
mod open_files;
mod operators;
mod process;
mod reading;
mod records;
mod relief;
mod script;
mod surroundings;
mod taken_at_its_word;
mod terminal;
mod topic_limits;
mod undo;
mod unreachable;
