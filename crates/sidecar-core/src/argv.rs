//! Normalizes Go-style command lines so that clap can parse them.

use std::ffi::OsString;

/// Whether an ignored flag takes a value.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Ignored {
    /// The next argument is the value, unless the flag has the form `--name=value`.
    WithValue,
    /// The flag does not consume the next argument.
    Alone,
}

/// A command line without the flags that have no effect.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct FilteredArgs {
    /// The remaining arguments, in order.
    pub kept: Vec<OsString>,
    /// The names of the removed flags.
    pub ignored: Vec<String>,
}

/// Rewrites `-name` as `--name`. Go's `flag` package accepts both forms.
pub fn two_dashes(args: impl IntoIterator<Item = OsString>) -> Vec<OsString> {
    args.into_iter()
        .map(|arg| {
            let single = arg.to_str().is_some_and(|text| {
                let mut letters = text.chars();
                letters.next() == Some('-')
                    && letters
                        .next()
                        .is_some_and(|second| second.is_ascii_alphabetic())
                    && letters.next().is_some()
            });
            if single {
                let mut two = OsString::from("-");
                two.push(arg);
                two
            } else {
                arg
            }
        })
        .collect()
}

/// Removes ignored flags and their values. `ignored` receives a flag name without dashes.
pub fn remove_ignored(
    args: impl IntoIterator<Item = OsString>,
    ignored: impl Fn(&str) -> Option<Ignored>,
) -> FilteredArgs {
    let mut sifted = FilteredArgs::default();
    let mut args = args.into_iter();
    while let Some(arg) = args.next() {
        let name = arg.to_str().and_then(|text| text.strip_prefix("--"));
        let (name, has_value) = match name.map(|text| text.split_once('=')) {
            Some(Some((name, _))) => (Some(name), true),
            Some(None) => (name, false),
            None => (None, false),
        };
        let found = name.and_then(|name| Some((name.to_owned(), ignored(name)?)));
        match found {
            None => sifted.kept.push(arg),
            Some((name, what)) => {
                sifted.ignored.push(name);
                if what == Ignored::WithValue && !has_value {
                    args.next();
                }
            }
        }
    }
    sifted
}

#[cfg(test)]
mod tests {
    use super::*;

    fn words(text: &str) -> Vec<OsString> {
        text.split(' ').map(OsString::from).collect()
    }

    #[test]
    fn single_dash_is_doubled_only_for_long_flags() {
        let given = "-etcd-client-port=2379 --etcd-wrapper-port 9095 -h -1 - x-y";
        let expected = "--etcd-client-port=2379 --etcd-wrapper-port 9095 -h -1 - x-y";
        assert_eq!(two_dashes(words(given)), words(expected));
    }

    #[test]
    fn only_ignored_flags_and_their_values_are_removed() {
        let ignored = |name: &str| match name {
            "name" => Some(Ignored::WithValue),
            "profile" => Some(Ignored::Alone),
            _ => None,
        };
        let sifted = remove_ignored(
            words("--name a --name=b --profile c --named d -p 1"),
            ignored,
        );
        assert_eq!(sifted.kept, words("c --named d -p 1"));
        assert_eq!(sifted.ignored, ["name", "name", "profile"]);
    }
}
