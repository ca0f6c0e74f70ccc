//! Validates the data of a member on hold once, because that reads every page and the entire WAL.

use druid_sidecar_core::recovery::MemberData;

use crate::data::{DataError, DataVolume};

/// The result of the validation for one task. It lasts for one initialization, during which etcd cannot change the data.
#[derive(Debug, Default)]
pub(crate) struct HeldData(Option<(String, MemberData)>);

impl HeldData {
    /// Another task validates again, because the user may have repaired the data since the previous task.
    pub(crate) async fn for_task(
        &mut self,
        task: &str,
        volume: &DataVolume,
    ) -> Result<MemberData, DataError> {
        if let Some((validated_for, data)) = &self.0
            && validated_for == task
        {
            return Ok(data.clone());
        }

        let data = volume.member_data().await?;
        self.0 = Some((task.to_owned(), data.clone()));
        Ok(data)
    }
}

#[cfg(test)]
mod tests {
    use std::fs;

    use druid_etcd::data_dir::DataDir;

    use super::*;

    #[tokio::test]
    async fn data_is_validated_once_per_task() {
        let parent = tempfile::tempdir().unwrap();
        let dir = DataDir::new(&parent.path().join("data")).unwrap();
        let volume = DataVolume::new(dir.clone(), None);
        let mut held = HeldData::default();
        assert_eq!(
            held.for_task("a", &volume).await.unwrap(),
            MemberData::Nothing
        );

        fs::create_dir_all(dir.file("member/snap")).unwrap();
        fs::write(dir.database(), vec![1; 1 << 20]).unwrap();
        assert_eq!(
            held.for_task("a", &volume).await.unwrap(),
            MemberData::Nothing
        );

        let data = held.for_task("b", &volume).await.unwrap();
        assert!(matches!(data, MemberData::Broken { .. }), "{data:?}");
    }
}
