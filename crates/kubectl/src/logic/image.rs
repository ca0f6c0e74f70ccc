//! Derives the etcd version of a pod from its image.

use druid_operator_core::etcds::tagged_version;
use druid_operator_core::images::ImageVector;
use druid_operator_core::render::Release;
use druid_util::lines::without_passwords;
use k8s_openapi::api::core::v1::PodSpec;

const CONTAINER: &str = "etcd";

/// Returns the etcd version if the image is in the built-in image vector, regardless of the registry, or if its tag
/// starts with one. Otherwise returns the tag.
pub(crate) fn version(pod: &PodSpec) -> Option<String> {
    let etcd = pod.containers.iter().find(|it| it.name == CONTAINER)?;
    // A password in the reference would be mistaken for the tag.
    let image = without_passwords(etcd.image.clone()?);
    let image = base_name(&image);
    let vector = ImageVector::default();
    let known = [Release::Base, Release::Next].into_iter().find_map(|it| {
        let images = vector.images(it).ok()?;
        (base_name(&images.etcd) == image).then(|| vector.etcd_version(it))?
    });
    if let Some(version) = known.or_else(|| tagged_version(image)) {
        return Some(version.to_string());
    }
    let (tag, digest) = image
        .split_once('@')
        .map_or((image, None), |(tag, digest)| (tag, Some(digest)));
    let tag = tag.split_once(':').map(|(_, tag)| tag);
    // Sixteen hex digits are enough to distinguish digests.
    let digest = digest.map(|it| it.get(..23).unwrap_or(it));
    Some(tag.or(digest).unwrap_or("latest").to_owned())
}

/// Strips the registry and the repository path.
fn base_name(image: &str) -> &str {
    image.rsplit('/').next().unwrap_or(image)
}

#[cfg(test)]
mod tests {
    use k8s_openapi::api::core::v1::Container;

    use super::*;

    #[test]
    fn druid_image_shows_its_version_and_other_images_their_tag() {
        let of = |image: &str| {
            let etcd = Container {
                name: "etcd".to_owned(),
                image: Some(image.to_owned()),
                ..Container::default()
            };
            version(&PodSpec {
                containers: vec![Container::default(), etcd],
                ..PodSpec::default()
            })
            .unwrap()
        };
        let digest = "quay.io/coreos/etcd@sha256:0123456789abcdef0123456789abcdef";
        for (image, message) in [
            (
                "europe-docker.pkg.dev/gardener-project/public/gardener/etcd-wrapper:v0.6.2",
                "3.4.34",
            ),
            ("mirror:5000/etcd-wrapper:v0.8.0", "3.5.27"),
            ("etcd-wrapper:v0.9.0", "v0.9.0"),
            ("druid:etcd-3.6.15-druid-0.1.0@sha256:01", "3.6.15"),
            (digest, "sha256:0123456789abcdef"),
            ("localhost:5000/etcd", "latest"),
        ] {
            assert_eq!(of(image), message, "{image}");
        }
        assert_eq!(version(&PodSpec::default()), None);
    }
}
