//! Reads the connection ids in QUIC handshake packets, which are not encrypted (RFC 9000, section
//! 17.2).

/// The length of the connection ids that endpoints choose for themselves. A client's first packet
/// has a longer, random id for the server.
pub const ID_LENGTH: usize = 8;

/// The destination and source connection ids of a packet with a long header.
pub fn connection_ids(packet: &[u8]) -> Option<(&[u8], &[u8])> {
    let (first, rest) = packet.split_first()?;
    let rest = rest.get(4..).filter(|_| first & 0x80 != 0)?;
    let (to, rest) = connection_id(rest)?;
    let (from, _) = connection_id(rest)?;
    Some((to, from))
}

/// The destination connection id of an Initial packet.
pub fn initial_destination(packet: &[u8]) -> Option<&[u8]> {
    let is_initial = packet.first()? & 0x30 == 0;
    connection_ids(packet).filter(|_| is_initial).map(|(to, _)| to)
}

fn connection_id(bytes: &[u8]) -> Option<(&[u8], &[u8])> {
    let (length, rest) = bytes.split_first()?;
    rest.split_at_checked(usize::from(*length))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn connection_ids_are_read_only_from_long_headers() {
        let packet = [0xc3, 0, 0, 0, 1, 2, 7, 8, 1, 9, 0];
        assert_eq!(connection_ids(&packet), Some((&[7, 8][..], &[9][..])));
        assert_eq!(initial_destination(&packet), Some(&[7, 8][..]));
        let handshake = [0xe3, 0, 0, 0, 1, 2, 7, 8, 1, 9, 0];
        assert_eq!(initial_destination(&handshake), None);
        assert_eq!(connection_ids(&[0x43, 0, 0, 0, 1, 2, 7, 8, 1, 9, 0]), None);
        assert_eq!(connection_ids(&packet[..7]), None);
    }
}
