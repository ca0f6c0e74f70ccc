//! Validates spec fields one by one and collects the errors, so that all are reported at once.

use druid_api::Int32;
use druid_util::duration::GoDuration;
use druid_util::quantity::Quantity;
use k8s_openapi::apimachinery::pkg::api::resource::Quantity as Written;

use super::problem::{SpecError, SpecErrors};

/// After an error, reading continues with a placeholder value, which [`Reader::done`] discards.
#[derive(Debug, Default)]
pub(super) struct Reader {
    problems: Vec<SpecError>,
}

impl Reader {
    pub(super) fn add(&mut self, problem: SpecError) {
        self.problems.push(problem);
    }

    /// Returns the value if no error was recorded.
    pub(super) fn done<T>(self, value: T) -> Result<T, SpecErrors> {
        if self.problems.is_empty() {
            Ok(value)
        } else {
            Err(SpecErrors(self.problems))
        }
    }

    pub(super) fn or_default<T: Default>(&mut self, value: Result<T, SpecError>) -> T {
        value.unwrap_or_else(|problem| {
            self.add(problem);
            T::default()
        })
    }

    pub(super) fn or_none<T>(&mut self, value: Result<T, SpecError>) -> Option<T> {
        value.map_err(|problem| self.add(problem)).ok()
    }

    /// Reads a field that every stored object has.
    pub(super) fn stored(&mut self, field: &'static str, value: Option<&String>) -> String {
        value.cloned().unwrap_or_else(|| {
            self.add(SpecError::NotStored { field });
            String::new()
        })
    }

    /// Reads a required Secret name.
    pub(super) fn secret(&mut self, field: &'static str, name: Option<&String>) -> String {
        if let Some(name) = name.filter(|it| !it.is_empty()) {
            return name.clone();
        }
        self.add(SpecError::NoSecret { field });
        String::new()
    }

    /// Reads a number in a range that fits `T`.
    pub(super) fn number<T: TryFrom<i64>>(
        &mut self,
        field: &'static str,
        value: Option<Int32>,
        least: i64,
        most: i64,
        default: T,
    ) -> T {
        let Some(Int32(found)) = value else {
            return default;
        };
        let within = (least..=most).contains(&found);
        match T::try_from(found) {
            Ok(number) if within => number,
            Ok(_) | Err(_) => {
                self.add(SpecError::Number {
                    field,
                    found,
                    least,
                    most,
                });
                default
            }
        }
    }

    /// Reads an enum value. The default is the first allowed value.
    pub(super) fn word(
        &mut self,
        field: &'static str,
        value: Option<&String>,
        allowed: &'static [&'static str],
    ) -> String {
        let first = allowed.first().copied().unwrap_or_default();
        match value {
            None => first.to_owned(),
            Some(word) if allowed.contains(&word.as_str()) => word.clone(),
            Some(found) => {
                self.add(SpecError::Word {
                    field,
                    found: found.clone(),
                    allowed,
                });
                first.to_owned()
            }
        }
    }

    pub(super) fn quantity(&mut self, field: &'static str, text: &Written) -> Quantity {
        text.0.parse().unwrap_or_else(|_| {
            let found = text.0.clone();
            self.add(SpecError::Quantity {
                field,
                found,
                expected: "valid",
            });
            Quantity::whole(0)
        })
    }

    pub(super) fn positive(
        &mut self,
        field: &'static str,
        text: Option<&Written>,
        default: Quantity,
    ) -> Quantity {
        let Some(text) = text else { return default };
        match text.0.parse::<Quantity>() {
            Ok(quantity) if quantity.value() > 0 => quantity,
            Ok(_) | Err(_) => {
                let found = text.0.clone();
                self.add(SpecError::Quantity {
                    field,
                    found,
                    expected: "positive",
                });
                default
            }
        }
    }

    pub(super) fn duration(
        &mut self,
        field: &'static str,
        text: Option<&String>,
    ) -> Option<GoDuration> {
        let text = text?;
        let found = text.clone();
        text.parse()
            .map_err(|_| self.add(SpecError::Duration { field, found }))
            .ok()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_fields_that_reject_zero_ask_for_a_positive_quantity() {
        let mut reader = Reader::default();
        let text = Written("x".to_owned());
        let placeholder = reader.quantity("cpu", &text);
        reader.positive("quota", Some(&text), placeholder);
        let errors: Vec<_> = reader.problems.iter().map(ToString::to_string).collect();
        assert_eq!(
            errors,
            [
                "cpu: \"x\" is not a valid quantity",
                "quota: \"x\" is not a positive quantity"
            ]
        );
    }
}
