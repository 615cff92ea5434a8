//! The registry through its public interface: requests in, responses and records out.

mod access;
mod api;
mod fuzz;
mod harness;
mod karapace;
mod limits;
mod model;
mod records;
mod tags;
mod validation;
