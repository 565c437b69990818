//! The software bill of materials, in CycloneDX 1.5 (<https://cyclonedx.org/docs/1.5/json/>).

use serde_json::{Value, json};

use super::components::Component;

/// Returns the SBOM. It has no timestamp or serial number, so that packages are reproducible.
pub(super) fn document(version: &str, components: &[Component]) -> String {
    let library = |component: &Component| {
        json!({
            "type": "library",
            "bom-ref": package_url(component),
            "purl": package_url(component),
            "name": component.name,
            "version": component.version,
            "licenses": [{"expression": component.licence}],
        })
    };
    let sbom = json!({
        "bomFormat": "CycloneDX",
        "specVersion": "1.5",
        "version": 1,
        "metadata": {"component": {
            "type": "application",
            "bom-ref": "stead",
            "name": "stead",
            "version": version,
            "licenses": [{"expression": env!("CARGO_PKG_LICENSE")}],
        }},
        "components": components.iter().map(library).collect::<Value>(),
        "dependencies": [{"ref": "stead", "dependsOn": components.iter().map(package_url).collect::<Value>()}],
    });
    format!("{sbom:#}\n")
}

fn package_url(component: &Component) -> String {
    let encode = |text: &str| text.replace('@', "%40").replace('+', "%2B");
    format!("pkg:{}/{}@{}", component.ecosystem, encode(&component.name), encode(&component.version))
}
