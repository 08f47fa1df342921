//! Fills the memory for short streams, so that a test reaches the paths beyond it with few bytes.

use pentad_keyspace::{Keyspace, Staged};

/// While the returned streams live, no stream of 512 bytes or more stays in the memory of `keyspace`.
pub fn spend_stream_budget(keyspace: &dyn Keyspace) -> Vec<Staged> {
    let mut streams = Vec::new();
    for length in [1 << 20, 16 << 10, 512] {
        let value = vec![7; length];
        loop {
            let mut upload = keyspace.upload().unwrap();
            if !upload.stays_in_memory(length) {
                break;
            }
            upload.write(&value).unwrap();
            streams.push(upload.finish().unwrap());
        }
    }
    streams
}
