//! Wrong and missing images, changes of the image vector, and admission that rewrites images.

use super::cluster::{Image, Kind};
use super::{Broken, ModelState};

impl ModelState {
    /// While a version is in use, its image is pinned and the image vector has no effect on it.
    pub(super) fn can_change_image(&self) -> bool {
        let cluster = &self.cluster;
        let kinds = cluster.members.iter().map(|it| it.kind);
        let mut in_use = kinds.chain([cluster.template]);
        self.left.image_vector > 0 && in_use.all(|it| it.version != cluster.releases.new)
    }

    pub(super) fn change_image(&mut self) {
        self.left.image_vector -= 1;
        self.audit.faults = true;
        self.cluster.image = Image::Checking;
        self.broken = if self.broken == Broken::Image {
            Broken::Nothing
        } else {
            Broken::Image
        };
    }

    pub(super) fn finish_image_check(&mut self) {
        self.cluster.image = if self.broken == Broken::Image {
            Image::Rejected
        } else {
            Image::Accepted
        };
    }

    /// What admission makes of a new pod.
    pub(super) fn admitted(&self, mut kind: Kind) -> Kind {
        if self.broken == Broken::Admission && kind.version == self.cluster.releases.new {
            kind.template = Kind::REWRITTEN;
        }
        kind
    }
}
