//! Integration tests of the I/O layer: one suite for both disks, the simulated disk's crashes and faults, and real and
//! simulated sockets.

mod conformance;
mod crash;
mod fault;
mod model;
mod net;
mod panic;
