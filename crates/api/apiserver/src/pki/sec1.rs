//! Converts an EC key to SEC 1, as k3s writes it. Java's fabric8 client reads every PKCS#8 key as an RSA key.

use yasna::Tag;

/// Returns the key in PEM, or `None` if it is not an EC key in PKCS#8.
pub(super) fn from_pkcs8(pem: &str) -> Option<String> {
    let key = rcgen::KeyPair::from_pem(pem).ok()?;
    // RFC 5208 has the curve outside the key, and RFC 5915 inside.
    let (curve, inner) = yasna::parse_der(key.serialized_der(), |reader| {
        reader.read_sequence(|fields| {
            fields.next().read_u8()?;
            let curve = fields.next().read_sequence(|algorithm| {
                algorithm.next().read_oid()?;
                algorithm.next().read_oid()
            })?;
            Ok((curve, fields.next().read_bytes()?))
        })
    })
    .ok()?;
    let (secret, public) = yasna::parse_der(&inner, |reader| {
        reader.read_sequence(|fields| {
            fields.next().read_u8()?;
            Ok((fields.next().read_bytes()?, fields.next().read_der()?))
        })
    })
    .ok()?;
    let der = yasna::construct_der(|writer| {
        writer.write_sequence(|fields| {
            fields.next().write_u8(1);
            fields.next().write_bytes(&secret);
            fields.next().write_tagged(Tag::context(0), |parameters| parameters.write_oid(&curve));
            fields.next().write_der(&public);
        });
    });
    Some(tls::to_pem("EC PRIVATE KEY", &der))
}

#[cfg(test)]
mod tests {
    use rustls_pki_types::PrivateKeyDer;
    use rustls_pki_types::pem::PemObject;

    #[test]
    fn converted_key_is_the_same_key() {
        let key = tls::generate_key().unwrap();
        let converted = super::from_pkcs8(&key.serialize_pem()).unwrap();
        let der = PrivateKeyDer::from_pem_slice(converted.as_bytes()).unwrap();
        assert!(matches!(der, PrivateKeyDer::Sec1(_)));
        let loaded = tls::provider().key_provider.load_private_key(der).unwrap();
        assert!(loaded.public_key().unwrap().ends_with(key.public_key_raw()));
    }
}
