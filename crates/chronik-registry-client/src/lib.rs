//! A client of any schema registry.
