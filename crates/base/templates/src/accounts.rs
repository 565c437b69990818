//! The further users of a server, each with access to one database.
//!
//! A user is the keys `user.NAME.access`, `user.NAME.password` and `user.NAME.namespaces` of the server's Secret.
//! Removing it empties the password, because applying a manifest cannot delete a key of `stringData`.
//!
//! **Invariant: a user's access never changes**, so the servers never have to find and revoke what it has created.

use std::collections::{BTreeMap, BTreeSet};

use apimachinery::names;
use serde::{Deserialize, Serialize};

use crate::definition::full_match;
use crate::{Error, Request};

/// The annotation with which a Secret requests a user's login from another namespace, as `NAMESPACE/SERVER`.
pub const SOURCE_ANNOTATION: &str = "stead.dev/database";
/// MySQL's limit is 32 characters. The name is also part of a Secret's name.
const USER_PATTERN: &str = "[a-z]([-_a-z0-9]{0,30}[a-z0-9])?";
const DATABASE_PATTERN: &str = "[_A-Za-z0-9][-_A-Za-z0-9]{0,62}";
/// The endings of the server's other Secrets.
const TAKEN_SUFFIXES: [&str; 5] = ["app", "ca", "credentials", "credentials-kept", "tls"];

type Keys = BTreeMap<String, String>;

/// A user that `--user` or `--database` has added.
#[derive(Clone, Debug, PartialEq, Serialize)]
pub struct Account {
    /// The user's name.
    pub user: String,
    /// `read` or `write`.
    pub access: String,
    /// The only database that it can use.
    pub database: String,
    /// The name of the Secret with its login.
    pub secret: String,
    /// The other namespaces that get this Secret.
    pub namespaces: BTreeSet<String>,
    /// Whether it has been removed.
    pub is_removed: bool,
}

impl Account {
    /// Returns the users in the keys of a server's Secret, including the removed ones.
    pub fn all(server: &str, keys: &BTreeMap<String, String>) -> Vec<Self> {
        let read = |(name, value): (&String, &String)| {
            let user = name.strip_prefix("user.")?.strip_suffix(".access")?;
            let (access, database) = value.split_once(' ')?;
            let field = |field| keys.get(&key(user, field)).map_or("", String::as_str);
            Some(Self {
                user: user.to_owned(),
                access: access.to_owned(),
                database: database.to_owned(),
                secret: format!("{server}-{}", secret_suffix(user)),
                namespaces: field("namespaces").split_whitespace().map(str::to_owned).collect(),
                is_removed: field("password").is_empty(),
            })
        };
        keys.iter().filter_map(read).collect()
    }

    /// Returns the key of the server's Secret that has the password.
    pub fn password_key(&self) -> String {
        key(&self.user, "password")
    }
}

fn key(user: &str, field: &str) -> String {
    format!("user.{user}.{field}")
}

fn secret_suffix(user: &str) -> String {
    user.replace('_', "-")
}

/// A request for a user. An existing user keeps what the request omits.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct NewAccount {
    /// The user's name; by default that of the database.
    pub user: Option<String>,
    /// The database; by default the application's.
    pub database: Option<String>,
    /// Whether the user can only read.
    pub is_read_only: bool,
    /// Further namespaces that get the user's Secret.
    pub namespaces: Vec<String>,
}

impl NewAccount {
    /// Returns the user's name.
    pub fn user(&self) -> &str {
        self.user.as_deref().or(self.database.as_deref()).unwrap_or_default()
    }

    fn invalid_user(&self, reason: &str) -> Error {
        match self.user {
            Some(_) => Error::invalid("--user", self.user(), format!("{reason}; choose another name")),
            None => Error::invalid("--database", self.user(), format!("{reason}; name its user with --user")),
        }
    }

    fn check_names(&self, reserved: &ReservedNames, keys: &Keys) -> Result<(), Error> {
        if let Some(database) = &self.database {
            reserved.check_database("--database", database)?;
        }
        let user = self.user();
        if !full_match(USER_PATTERN, user)? {
            return Err(self.invalid_user(
                "a user's name has at most 32 lowercase letters, digits and inner dashes or underscores, and starts \
                 with a letter",
            ));
        }
        if ["username", "previous-username"].iter().any(|key| keys.get(*key).is_some_and(|own| own == user)) {
            return Err(self.invalid_user("the server's first user has this name"));
        }
        if full_match(&reserved.users, user)? || TAKEN_SUFFIXES.contains(&secret_suffix(user).as_str()) {
            return Err(self.invalid_user("this user name is reserved"));
        }
        self.namespaces.iter().try_for_each(|namespace| {
            names::dns1123_label(namespace)
                .map_err(|reason| Error::invalid("--for-namespace", namespace, reason))
        })
    }

    fn apply(
        &self,
        request: &Request<'_>,
        keys: &mut Keys,
        new_password: impl FnOnce() -> String,
    ) -> Result<(), Error> {
        let user = self.user();
        let accounts = Account::all(request.name, keys);
        let mut namespaces = BTreeSet::from_iter(self.namespaces.iter().map(String::as_str));
        namespaces.remove(request.namespace);
        let known = accounts.iter().find(|account| account.user == user);
        if let Some(Account { access, database, .. }) = known {
            let is_elsewhere = self.database.as_ref().is_some_and(|wanted| wanted != database);
            if is_elsewhere || (self.is_read_only && access != "read") {
                let reason =
                    format!("this user was created with {access} access to {database}, which cannot change");
                return Err(self.invalid_user(&reason));
            }
        } else {
            let access = if self.is_read_only { "read" } else { "write" };
            let database = self.database.as_ref().or(keys.get("database")).map_or("", String::as_str);
            let value = format!("{access} {database}");
            keys.insert(key(user, "access"), value);
        }
        let mut others = accounts.iter().filter(|other| other.user != user && !other.is_removed);
        if let Some(other) = others.find(|other| secret_suffix(&other.user) == secret_suffix(user)) {
            return Err(self.invalid_user(&format!("the user {} has secret/{}", other.user, other.secret)));
        }
        match known.filter(|known| !known.is_removed) {
            Some(known) => namespaces.extend(known.namespaces.iter().map(String::as_str)),
            None => _ = keys.insert(key(user, "password"), new_password()),
        }
        keys.insert(key(user, "namespaces"), Vec::from_iter(namespaces).join(" "));
        Ok(())
    }
}

/// A change of a server's users.
#[derive(Clone, Debug, PartialEq)]
pub enum AccountChange {
    /// Adds a user, and its database if that is missing.
    Add(NewAccount),
    /// Removes a user.
    RemoveUser(String),
    /// Removes the users of a database.
    RemoveDatabase(String),
    /// Removes the users of a database, if it has any. The caller then deletes its data.
    DropDatabase(String),
}

impl AccountChange {
    /// Returns the flag that requests the change.
    pub fn flag(&self) -> &'static str {
        match self {
            Self::Add(NewAccount { user: Some(_), .. }) => "--user",
            Self::Add(_) => "--database",
            Self::RemoveUser(_) => "--remove-user",
            Self::RemoveDatabase(_) => "--remove-database",
            Self::DropDatabase(_) => "--drop-database",
        }
    }

    /// Returns whether the change adds or removes this user.
    pub fn affects(&self, account: &Account) -> bool {
        match self {
            Self::Add(new) => account.user == new.user(),
            Self::RemoveUser(user) => account.user == *user,
            Self::RemoveDatabase(database) | Self::DropDatabase(database) => account.database == *database,
        }
    }

    /// Changes the keys of the server's Secret.
    pub(crate) fn apply(
        &self,
        request: &Request<'_>,
        reserved: &ReservedNames,
        keys: &mut Keys,
        new_password: impl FnOnce() -> String,
    ) -> Result<(), Error> {
        let name = match self {
            Self::Add(new) => {
                new.check_names(reserved, keys)?;
                return new.apply(request, keys, new_password);
            }
            Self::RemoveUser(user) => user,
            Self::RemoveDatabase(database) | Self::DropDatabase(database) => {
                reserved.check_database(self.flag(), database)?;
                if keys.get("database") == Some(database) {
                    let reason = "this is the server's first database, which only --delete-data deletes; remove its \
                                  further users with --remove-user";
                    return Err(Error::invalid(self.flag(), database, reason));
                }
                database
            }
        };
        let removed =
            Vec::from_iter(Account::all(request.name, keys).into_iter().filter(|one| self.affects(one)));
        if removed.is_empty() && !matches!(self, Self::DropDatabase(_)) {
            let reason =
                format!("neither --user nor --database has added it to {}; check the name", request.name);
            return Err(Error::invalid(self.flag(), name, reason));
        }
        keys.extend(removed.iter().map(|account| (account.password_key(), String::new())));
        Ok(())
    }
}

/// Patterns of the names that an engine or its template uses.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct ReservedNames {
    #[serde(rename = "reserved-users")]
    users: String,
    #[serde(rename = "reserved-databases")]
    databases: String,
}

impl ReservedNames {
    fn check_database(&self, flag: &str, database: &str) -> Result<(), Error> {
        if !full_match(DATABASE_PATTERN, database)? {
            return Err(Error::invalid(
                flag,
                database,
                "use at most 63 letters, digits, dashes and underscores",
            ));
        }
        if full_match(&self.databases, &database.to_lowercase())? {
            return Err(Error::invalid(flag, database, "this database name is reserved; choose another one"));
        }
        Ok(())
    }
}
