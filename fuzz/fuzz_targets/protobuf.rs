//! Request bodies in the protobuf encoding of Kubernetes.

#![cfg_attr(fuzzing, no_main)]

use apimachinery::protobuf;

fuzz::target!();

fn check(input: &[u8]) -> Option<()> {
    let json = protobuf::decode(input, None).ok()?.to_string();
    serde_json::from_str::<serde_json::Value>(&json)
        .expect("a decoded object can be read back from the store");
    let encoded = protobuf::encode(json.as_bytes()).ok()??;
    protobuf::decode(&encoded, None).ok().map(drop)
}

fn seeds() -> Vec<impl AsRef<[u8]>> {
    fuzz::OBJECTS.map(|object| protobuf::encode(object.as_bytes()).unwrap().unwrap()).to_vec()
}
