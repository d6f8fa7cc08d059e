//! The simulator crashes the databases of the example, and sets them back.
