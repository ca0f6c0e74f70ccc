//! Wrong and missing images, changes of the image vector, and admission that rewrites images.

use super::cluster::{Image, PodTemplate};
use super::{Broken, ModelState};

impl ModelState {
    /// While a version is in use, its image is pinned and the image vector has no effect on it.
    pub(super) fn can_change_image(&self) -> bool {
        let cluster = &self.cluster;
        let pods = cluster.members.iter().map(|it| it.pod);
        let mut in_use = pods.chain([cluster.template]);
        self.budget.image_vector > 0 && in_use.all(|it| it.version != cluster.versions.new)
    }

    pub(super) fn change_image(&mut self) {
        self.budget.image_vector -= 1;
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

    /// Returns the template of a new pod after admission.
    pub(super) fn admitted(&self, mut pod: PodTemplate) -> PodTemplate {
        if self.broken == Broken::Admission && pod.version == self.cluster.versions.new {
            pod.template = PodTemplate::REWRITTEN;
        }
        pod
    }
}
