//! RESP as a client sees it, for our own tools and the tests. Start reading at [`Reply`].
//!
//! It shares no code with the server's side of the protocol, which it is used to check. Unlike a client library, it keeps
//! every distinction between replies, and tells where each one ends in the byte stream.

mod read;
mod reply;
mod scanner;

pub use read::read_reply;
pub use reply::Reply;
pub use scanner::Scanner;

/// Encodes a command.
pub fn encode<A: AsRef<[u8]>>(arguments: &[A]) -> Vec<u8> {
    let mut bytes = format!("*{}\r\n", arguments.len()).into_bytes();
    for argument in arguments {
        bytes.extend(format!("${}\r\n", argument.as_ref().len()).bytes());
        bytes.extend(argument.as_ref());
        bytes.extend(b"\r\n");
    }
    bytes
}
