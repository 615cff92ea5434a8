//! Limits the logins that wait for the provider, so that a hanging provider leaves most HTTP connections free for other
//! clients.

use chronik_io::sync::Mutex;

use crate::sessions::Origin;

const TOTAL_MAX: usize = 32;
/// There is a limit per address as well as per client, because a client can forge a proxy's forwarding header.
const PER_ADDRESS_MAX: usize = 24;
const PER_CLIENT_MAX: usize = 8;

#[derive(Default)]
pub(super) struct Slots(Mutex<Vec<Origin>>);

/// A permit for one login to wait for the provider. Dropping it frees the slot.
pub(super) struct Slot<'a>(&'a Slots, Origin);

impl Slots {
    pub(super) fn take(&self, client: &Origin) -> Option<Slot<'_>> {
        let mut taken = self.0.lock();
        let of_address = taken.iter().filter(|other| other.address == client.address);
        if taken.len() == TOTAL_MAX
            || of_address.clone().count() == PER_ADDRESS_MAX
            || of_address.filter(|other| *other == client).count() == PER_CLIENT_MAX
        {
            return None;
        }
        taken.push(client.clone());
        Some(Slot(self, client.clone()))
    }
}

impl Drop for Slot<'_> {
    fn drop(&mut self) {
        let mut taken = self.0.0.lock();
        let position = taken.iter().position(|client| *client == self.1);
        taken.swap_remove(position.expect("it was added with the slot"));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::sessions::digest;

    #[test]
    fn one_client_leaves_slots_to_the_others() {
        let slots = Slots::default();
        let take = |address: u8, header: u8| {
            slots.take(&Origin {
                address: [address; 4].into(),
                forwarded_for: Some(digest(&[header])),
            })
        };
        let honest = Vec::from_iter((0..99).filter_map(|_| take(1, 0)));
        let invented = Vec::from_iter((0..99).filter_map(|header| take(1, header)));
        assert_eq!((honest.len(), invented.len()), (8, 16));
        assert!(take(2, 0).is_some() && take(1, 0).is_none());
        drop(honest);
        assert!(take(1, 0).is_some());
    }
}
