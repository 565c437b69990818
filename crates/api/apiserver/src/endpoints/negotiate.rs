//! Content negotiation with the `Accept` header (RFC 9110 section 12.5.1; upstream:
//! apiserver/pkg/endpoints/handlers/negotiation).

use apimachinery::field::{FieldError, Path};
use apimachinery::status::Status;
use http::HeaderMap;
use http::header::ACCEPT;

const META_GROUP: &str = "meta.k8s.io";

/// The serialization format of a response.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum MediaType {
    /// JSON.
    Json,
    /// YAML. Not available for streams.
    Yaml,
    /// Kubernetes protobuf (`apimachinery::protobuf`). Not available for tables or custom resources.
    Protobuf,
}

impl MediaType {
    /// All media types, in the server's order of preference.
    const ALL: [Self; 3] = [Self::Json, Self::Yaml, Self::Protobuf];

    /// Returns the name used in HTTP headers.
    pub(crate) const fn name(self) -> &'static str {
        match self {
            Self::Json => "application/json",
            Self::Yaml => "application/yaml",
            Self::Protobuf => "application/vnd.kubernetes.protobuf",
        }
    }
}

/// The part of an object that is included in its table row.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum IncludeObject {
    /// Only the cells.
    None,
    /// A `PartialObjectMetadata`; the default.
    Metadata,
    /// The whole object.
    Object,
}

/// The `meta.k8s.io` version of a table or partial object.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum MetaVersion {
    /// `meta.k8s.io/v1`.
    V1,
    /// `meta.k8s.io/v1beta1`: kubectl before 1.16.
    V1Beta1,
}

impl MetaVersion {
    /// The `apiVersion`.
    pub(crate) fn api_version(self) -> &'static str {
        match self {
            Self::V1 => "meta.k8s.io/v1",
            Self::V1Beta1 => "meta.k8s.io/v1beta1",
        }
    }
}

/// The representation of objects in a response.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Representation {
    /// The object itself.
    Object,
    /// A `Table`.
    Table(MetaVersion, IncludeObject),
    /// A `PartialObjectMetadata` or its list.
    Partial(MetaVersion),
}

/// The kind of content that a response carries.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ResponseShape {
    /// One object.
    Single,
    /// A result that is not stored and has no table representation, such as a review.
    Review,
    /// A list of objects.
    List,
    /// Events, each with one object.
    Watch,
}

/// Returns the client's most preferred supported representation, or the full object without an `Accept` header. Fails
/// with 406 if none is supported, and with 400 for an invalid `includeObject`. `supports_protobuf` is whether the kind
/// has a protobuf encoding.
pub(crate) fn representation(
    headers: &HeaderMap,
    include: Option<&str>,
    shape: ResponseShape,
    supports_protobuf: bool,
) -> Result<Representation, Status> {
    let Some((_, requested)) = best_match(headers, shape, supports_protobuf) else {
        return Err(Status::not_acceptable(format!(
            "only the following media types are accepted: {}",
            accepted(shape).join(", ")
        )));
    };
    match (requested, shape) {
        (RequestedRepresentation::Object, _) => Ok(Representation::Object),
        (RequestedRepresentation::Table(version), _) => {
            Ok(Representation::Table(version, include_object(include)?))
        }
        (RequestedRepresentation::Partial(_), ResponseShape::List) => Err(Status::not_acceptable(
            "you requested PartialObjectMetadata, but the requested object is a list",
        )),
        (
            RequestedRepresentation::PartialList(_),
            ResponseShape::Single | ResponseShape::Review | ResponseShape::Watch,
        ) => Err(Status::not_acceptable(
            "you requested PartialObjectMetadataList, but the requested object is not a list",
        )),
        (RequestedRepresentation::Partial(version) | RequestedRepresentation::PartialList(version), _) => {
            Ok(Representation::Partial(version))
        }
    }
}

/// Returns the client's preferred media type, falling back to JSON. Only API objects support YAML and protobuf.
pub(crate) fn media_type(headers: &HeaderMap, shape: ResponseShape, supports_protobuf: bool) -> MediaType {
    best_match(headers, shape, supports_protobuf).map_or(MediaType::Json, |(media_type, _)| media_type)
}

fn best_match(
    headers: &HeaderMap,
    shape: ResponseShape,
    supports_protobuf: bool,
) -> Option<(MediaType, RequestedRepresentation)> {
    let ranges = ranges(headers);
    if ranges.is_empty() {
        return Some((MediaType::Json, RequestedRepresentation::Object));
    }
    ranges.iter().find_map(|range| range.best_match(shape, supports_protobuf))
}

/// Returns the requested version of aggregated discovery, if any.
pub(crate) fn aggregated_discovery(headers: &HeaderMap) -> Option<&str> {
    ranges(headers).into_iter().find_map(|range| {
        let is_aggregated = range.parameter("g") == Some("apidiscovery.k8s.io")
            && range.parameter("as") == Some("APIGroupDiscoveryList");
        range.parameter("v").filter(|v| is_aggregated && matches!(*v, "v2" | "v2beta1"))
    })
}

fn include_object(requested: Option<&str>) -> Result<IncludeObject, Status> {
    match requested {
        None | Some("Metadata") => Ok(IncludeObject::Metadata),
        Some("None") => Ok(IncludeObject::None),
        Some("Object") => Ok(IncludeObject::Object),
        Some(other) => {
            let detail = "must be 'Metadata', 'Object', 'None', or empty";
            let error = FieldError::invalid(&Path::new("includeObject"), other, detail);
            Err(Status::bad_request(format!("Unable to convert to Table as requested: {error}")))
        }
    }
}

fn accepted(shape: ResponseShape) -> Vec<String> {
    match shape {
        ResponseShape::Single | ResponseShape::Review | ResponseShape::List => {
            MediaType::ALL.map(|candidate| candidate.name().to_owned()).into()
        }
        ResponseShape::Watch => [MediaType::Json, MediaType::Protobuf]
            .map(|candidate| format!("{};stream=watch", candidate.name()))
            .into(),
    }
}

/// A representation as requested in the `Accept` header.
#[derive(Clone, Copy)]
enum RequestedRepresentation {
    Object,
    Table(MetaVersion),
    Partial(MetaVersion),
    PartialList(MetaVersion),
}

/// One media range of an `Accept` header.
struct MediaRange<'a> {
    media_type: &'a str,
    parameters: &'a str,
}

impl<'a> MediaRange<'a> {
    fn parameter(&self, name: &str) -> Option<&'a str> {
        self.parameters.split(';').find_map(|p| {
            let (key, value) = p.split_once('=')?;
            (key.trim() == name).then(|| value.trim())
        })
    }

    fn covers(&self, media_type: MediaType) -> bool {
        matches!(self.media_type, "*/*" | "application/*") || self.media_type == media_type.name()
    }

    /// Returns the `q` weight, from 0 to 1 (default 1).
    fn quality(&self) -> f32 {
        self.parameter("q").and_then(|q| q.parse().ok()).unwrap_or(1.0)
    }

    /// Returns the first media type in this range that supports the requested representation, and that representation.
    fn best_match(
        &self,
        shape: ResponseShape,
        supports_protobuf: bool,
    ) -> Option<(MediaType, RequestedRepresentation)> {
        let requested = self.requested_representation(shape)?;
        let is_supported = |media_type: MediaType| match media_type {
            MediaType::Json => true,
            MediaType::Yaml => shape != ResponseShape::Watch,
            MediaType::Protobuf => match requested {
                RequestedRepresentation::Object => supports_protobuf,
                RequestedRepresentation::Table(_) => false,
                RequestedRepresentation::Partial(_) | RequestedRepresentation::PartialList(_) => true,
            },
        };
        let first = MediaType::ALL
            .into_iter()
            .find(|candidate| self.covers(*candidate) && is_supported(*candidate))?;
        Some((first, requested))
    }

    fn requested_representation(&self, shape: ResponseShape) -> Option<RequestedRepresentation> {
        if self.parameter("stream").is_some_and(|stream| !stream.is_empty() && stream != "watch") {
            return None;
        }
        let [kind, group, version] = ["as", "g", "v"].map(|name| self.parameter(name));
        if (kind, group, version) == (None, None, None) {
            return Some(RequestedRepresentation::Object);
        }
        let version = match (group, version) {
            (Some(META_GROUP), Some("v1")) => MetaVersion::V1,
            (Some(META_GROUP), Some("v1beta1")) => MetaVersion::V1Beta1,
            _ => return None,
        };
        match kind {
            Some("Table") if shape != ResponseShape::Review => Some(RequestedRepresentation::Table(version)),
            Some("PartialObjectMetadata") => Some(RequestedRepresentation::Partial(version)),
            Some("PartialObjectMetadataList") => Some(RequestedRepresentation::PartialList(version)),
            _ => None,
        }
    }
}

/// Returns the accepted media ranges, most preferred first.
fn ranges(headers: &HeaderMap) -> Vec<MediaRange<'_>> {
    let values = headers.get_all(ACCEPT).into_iter().filter_map(|v| v.to_str().ok());
    let ranges = values.flat_map(|value| value.split(',')).filter(|range| !range.trim().is_empty());
    let mut ranges: Vec<MediaRange<'_>> = ranges
        .map(|range| {
            let (media_type, parameters) = range.split_once(';').unwrap_or((range, ""));
            MediaRange { media_type: media_type.trim(), parameters }
        })
        .collect();
    // The sort is stable, so ranges of equal weight keep their order.
    ranges.sort_by(|a, b| b.quality().total_cmp(&a.quality()));
    ranges
}

#[cfg(test)]
mod tests {
    use super::*;

    fn headers(accept: &str) -> HeaderMap {
        let mut headers = HeaderMap::new();
        headers.insert(ACCEPT, accept.parse().expect("a header value"));
        headers
    }

    const TABLE: Representation = Representation::Table(MetaVersion::V1, IncludeObject::Metadata);

    #[test]
    fn first_supported_representation_is_chosen() {
        let check = |accept: &str, expect: Representation| {
            assert_eq!(
                representation(&headers(accept), None, ResponseShape::Single, true),
                Ok(expect),
                "{accept}"
            );
        };
        check("application/json", Representation::Object);
        check("*/*", Representation::Object);
        check("application/vnd.kubernetes.protobuf", Representation::Object);
        check(
            "application/vnd.kubernetes.protobuf;as=Table;v=v1;g=meta.k8s.io,application/json",
            Representation::Object,
        );
        check("text/html,application/xhtml+xml,*/*;q=0.8", Representation::Object);
        check("application/json;as=Table;v=v1;g=meta.k8s.io,application/json", TABLE);
        check(
            "application/json;as=Table;v=v1beta1;g=meta.k8s.io,application/json",
            Representation::Table(MetaVersion::V1Beta1, IncludeObject::Metadata),
        );
        check("application/json;as=Table;v=v9;g=meta.k8s.io,application/json", Representation::Object);
        check("application/json;q=0.5,application/json;as=Table;v=v1;g=meta.k8s.io;q=0.9", TABLE);
        check(
            "application/vnd.kubernetes.protobuf;as=PartialObjectMetadata;g=meta.k8s.io;v=v1,application/json",
            Representation::Partial(MetaVersion::V1),
        );
        assert_eq!(
            representation(&HeaderMap::new(), None, ResponseShape::Single, true),
            Ok(Representation::Object)
        );
    }

    #[test]
    fn unsupported_accept_header_returns_406() {
        let check = |accept: &str, shape: ResponseShape, expect: &str| {
            let status = representation(&headers(accept), None, shape, true).expect_err(accept);
            assert_eq!((status.code, status.reason), (406, "NotAcceptable"));
            assert_eq!(status.message, expect);
        };
        let all = "only the following media types are accepted: application/json, application/yaml, \
                   application/vnd.kubernetes.protobuf";
        check("text/html", ResponseShape::Single, all);
        check("application/json;as=Poem;v=v1;g=meta.k8s.io", ResponseShape::List, all);
        check("application/json;as=Table;v=v1;g=meta.k8s.io", ResponseShape::Review, all);
        let streams = "only the following media types are accepted: application/json;stream=watch, \
                       application/vnd.kubernetes.protobuf;stream=watch";
        check("application/yaml", ResponseShape::Watch, streams);
        let partial = |kind: &str| format!("application/json;as={kind};v=v1;g=meta.k8s.io");
        check(
            &partial("PartialObjectMetadata"),
            ResponseShape::List,
            "you requested PartialObjectMetadata, but the requested object is a list",
        );
        check(
            &partial("PartialObjectMetadataList"),
            ResponseShape::Single,
            "you requested PartialObjectMetadataList, but the requested object is not a list",
        );
    }

    #[test]
    fn media_type_follows_client_preference() {
        const TABLE: &str = "application/vnd.kubernetes.protobuf;as=Table;v=v1;g=meta.k8s.io";
        for (accept, expect) in [
            ("application/yaml", MediaType::Yaml),
            ("application/json;q=0.3,application/yaml;q=0.7", MediaType::Yaml),
            ("application/json,application/yaml", MediaType::Json),
            ("*/*", MediaType::Json),
            ("application/vnd.kubernetes.protobuf,application/json", MediaType::Protobuf),
            ("application/vnd.kubernetes.protobuf, */*", MediaType::Protobuf),
            // Tables have no protobuf encoding.
            (TABLE, MediaType::Json),
            (&format!("{TABLE},application/yaml"), MediaType::Yaml),
        ] {
            assert_eq!(media_type(&headers(accept), ResponseShape::Single, true), expect, "{accept}");
        }
        let streams = headers("application/yaml,application/vnd.kubernetes.protobuf;stream=watch");
        assert_eq!(media_type(&streams, ResponseShape::Watch, true), MediaType::Protobuf);
    }

    #[test]
    fn custom_resources_support_protobuf_only_for_metadata() {
        let protobuf = headers("application/vnd.kubernetes.protobuf");
        assert_eq!(
            representation(&protobuf, None, ResponseShape::Single, false).expect_err("refused").code,
            406
        );
        let metadata =
            headers("application/vnd.kubernetes.protobuf;as=PartialObjectMetadata;g=meta.k8s.io;v=v1");
        assert_eq!(
            representation(&metadata, None, ResponseShape::Single, false),
            Ok(Representation::Partial(MetaVersion::V1))
        );
    }

    #[test]
    fn aggregated_discovery_is_opt_in() {
        let kubectl = headers(
            "application/json;g=apidiscovery.k8s.io;v=v2;as=APIGroupDiscoveryList,application/json;g=apidiscovery.k8s.io;v=v2beta1;as=APIGroupDiscoveryList,application/json",
        );
        assert_eq!(aggregated_discovery(&kubectl), Some("v2"));
        assert_eq!(aggregated_discovery(&headers("application/json")), None);
    }
}
