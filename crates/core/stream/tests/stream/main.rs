//! Tests of the stream machine through its public interface. They are not unit tests, because they apply millions of commands,
//! and only a library is optimised for tests.

mod comparisons;
mod fresh;
mod host;
mod machine;
mod measure;
mod migrations;
mod model;
mod queues;
mod standby_copy;
mod text;
