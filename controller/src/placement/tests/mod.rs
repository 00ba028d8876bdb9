mod balance;
mod drains;
mod new_partitions;
mod properties;
mod rebuilds;
mod requested;
mod room;
mod running;
