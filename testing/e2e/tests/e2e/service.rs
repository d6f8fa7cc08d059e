//! A service that is built on `raft-service`, as real processes.
