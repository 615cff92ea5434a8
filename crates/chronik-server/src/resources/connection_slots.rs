//! How many client connections a node holds, and how much kernel memory each may take (decision 0053).

use super::memory_budget::Budget;

/// The memory that one open connection costs besides its frames: its task, buffers and kernel structures.
const CONNECTION_BYTES: usize = 8 << 10;
/// The cost of a connection with TLS, which adds keys and a buffer for a partly received record.
const TLS_CONNECTION_BYTES: usize = 20 << 10;

/// The size that a receive buffer is assumed to grow to.
const GROWN_RECEIVE_BYTES: usize = 2 << 20;

/// The pools that connections are charged to. Cheap to clone.
#[derive(Clone, Debug)]
pub(crate) struct ConnectionSlots {
    pub(crate) regular: Budget,
    /// A small pool for connections beyond the limit. Such a connection is charged to this pool until the node knows
    /// whether the client is an operator.
    pub(crate) overflow: Budget,
    /// The minimum number of bytes that a connection is charged. The minimum caps the number of connections, so that a
    /// quarter of the file descriptors is left for the logs.
    charge_min: usize,
}

impl ConnectionSlots {
    pub(crate) fn new(bytes: usize, open_files_max: usize) -> Self {
        let regular = Budget::new(bytes.max(1 << 20));
        let charge_min = regular.total() / (open_files_max / 4 * 3).max(1);
        let overflow = (regular.total() / 16).max(8 * charge_min.max(TLS_CONNECTION_BYTES));
        Self {
            regular,
            overflow: Budget::new(overflow),
            charge_min,
        }
    }

    /// Returns the bytes that one connection is charged.
    pub(crate) fn charge(&self, has_tls: bool) -> usize {
        self.charge_min.max(if has_tls {
            TLS_CONNECTION_BYTES
        } else {
            CONNECTION_BYTES
        })
    }

    /// Returns one connection's share of the kernel memory for socket buffers. The shares of all connections add up to
    /// the size of the `regular` pool.
    fn socket_share(&self) -> usize {
        self.regular.total() / (self.regular.used() / self.charge(false)).max(1)
    }

    /// Returns how many bytes of a response may wait in the socket of a client that does not read. The limit shrinks as
    /// connections are added, but a client that has stopped reading keeps its old limit. The limit is therefore capped
    /// even when there are few connections, so that the first few clients cannot take all the memory.
    pub(crate) fn unsent_bytes_max(&self) -> usize {
        let bytes = self.socket_share().min(self.regular.total() / 128) / 2;
        1 << bytes.clamp(16 << 10, 4 << 20).ilog2()
    }

    /// Whether the kernel may size the receive buffer of a new connection.
    pub(crate) fn may_grow_receive_buffer(&self) -> bool {
        self.socket_share() >= GROWN_RECEIVE_BYTES
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_number_of_connections_follows_the_memory_and_the_descriptor_limit() {
        let counts = [usize::MAX, 4_000].map(|descriptors| {
            let slots = ConnectionSlots::new(128 << 20, descriptors);
            [false, true].map(|has_tls| slots.regular.total() / slots.charge(has_tls))
        });
        assert_eq!(counts, [[16_384, 6_553], [3_000, 3_000]]);
    }

    #[test]
    fn socket_buffers_shrink_as_connections_are_added() {
        let slots = ConnectionSlots::new(64 << 20, usize::MAX);
        let limits = [1, 200, 8_000].map(|connections| {
            let _open = slots
                .regular
                .try_reserve(connections * CONNECTION_BYTES)
                .unwrap();
            (
                slots.unsent_bytes_max() >> 10,
                !slots.may_grow_receive_buffer(),
            )
        });
        assert_eq!(limits, [(256, false), (128, true), (16, true)]);
    }
}
