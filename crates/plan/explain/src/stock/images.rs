//! The facts about the Docker Official Images of databases, from their entrypoints and their servers' sources.

use apimachinery::image_reference::Reference;

/// An official image of a database server.
#[derive(Debug, PartialEq, Eq)]
pub struct StockImage {
    /// The repository below `library/`.
    pub name: &'static str,
    /// The name of the database.
    pub product: &'static str,
    /// The application of `stead new` that runs it with replication.
    pub template: &'static str,
    /// Whether that application has `--import-from`.
    pub can_import: bool,
    /// The accounts that the entrypoint creates at the first start, beginning with the administrator.
    pub accounts: &'static [Account],
    /// The names of the server's program.
    pub(crate) programs: &'static [&'static str],
    /// Words in lower case, with `_` for `-`, of which a manifest that sets up replication has at least one.
    pub(crate) replication_words: &'static [&'static str],
    /// A shell command that logs in as the administrator, with the password that the container started with.
    pub(crate) client: &'static str,
    /// The same, for a container without the password in its environment.
    pub(crate) prompting_client: &'static str,
    /// The messages with which the server rejects the data of another version.
    pub(crate) version_messages: &'static [&'static str],
    /// The text that precedes the data's major version in such a message.
    pub(crate) data_version_prefix: Option<&'static str>,
    /// The database's own ways to convert data to another major version.
    pub(crate) migration_tools: &'static str,
    /// The CPU features without which the server dies of SIGILL.
    pub(crate) cpu: Option<CpuFeatures>,
}

/// An account whose password the entrypoint reads only if the data directory is empty. Each variable has a variant
/// with the suffix `_FILE`.
#[derive(Debug, PartialEq, Eq)]
pub struct Account {
    /// The variables with the name, in order of precedence.
    pub user_variables: &'static [&'static str],
    /// The name if none of them is set.
    pub default_user: Option<&'static str>,
    /// The variables with the password, in order of precedence.
    pub password_variables: &'static [&'static str],
    /// The statement that changes the password, in which `{user}` stands for the name.
    pub(crate) statement: &'static str,
}

/// The features that a server needs beyond the baseline of each architecture.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct CpuFeatures {
    /// The first version that needs them.
    pub(crate) since: &'static str,
    pub(crate) amd64: &'static str,
    pub(crate) arm64: &'static str,
}

const MYSQL_ROOT_STATEMENT: &str = "ALTER USER IF EXISTS root@'%' IDENTIFIED BY 'NEW_PASSWORD', root@localhost \
                                    IDENTIFIED BY 'NEW_PASSWORD';";
const MYSQL_USER_STATEMENT: &str = "ALTER USER '{user}'@'%' IDENTIFIED BY 'NEW_PASSWORD';";
const DUMP: &str = "a dump and restore";

pub(crate) static STOCK_IMAGES: [StockImage; 5] = [
    StockImage {
        name: "postgres",
        product: "PostgreSQL",
        template: "postgres",
        can_import: true,
        accounts: &[Account {
            user_variables: &["POSTGRES_USER"],
            default_user: Some("postgres"),
            password_variables: &["POSTGRES_PASSWORD"],
            statement: "ALTER ROLE CURRENT_USER PASSWORD 'NEW_PASSWORD';",
        }],
        programs: &["postgres"],
        replication_words: &[
            "primary_conninfo",
            "pg_basebackup",
            "standby.signal",
            "recovery.conf",
            "create subscription",
            "patroni",
            "pg_autoctl",
            "pglogical",
            "repmgr",
        ],
        client: r#"PGPASSWORD=$POSTGRES_PASSWORD psql -U "${POSTGRES_USER:-postgres}" postgres"#,
        prompting_client: r#"psql -U "${POSTGRES_USER:-postgres}" postgres"#,
        version_messages: &[
            "database files are incompatible with server",
            "initialized by PostgreSQL version ",
        ],
        // `ValidatePgVersion` in `miscinit.c`.
        data_version_prefix: Some("initialized by PostgreSQL version "),
        migration_tools: "pg_upgrade, or a dump and restore",
        cpu: None,
    },
    StockImage {
        name: "mysql",
        product: "MySQL",
        template: "mysql",
        can_import: true,
        accounts: &[
            Account {
                user_variables: &[],
                default_user: Some("root"),
                password_variables: &["MYSQL_ROOT_PASSWORD"],
                statement: MYSQL_ROOT_STATEMENT,
            },
            Account {
                user_variables: &["MYSQL_USER"],
                default_user: None,
                password_variables: &["MYSQL_PASSWORD"],
                statement: MYSQL_USER_STATEMENT,
            },
        ],
        programs: &["mysqld"],
        replication_words: &["change master", "change replication source", "group_replication", "mysqlsh"],
        client: "MYSQL_PWD=$MYSQL_ROOT_PASSWORD mysql -uroot",
        prompting_client: "mysql -uroot -p",
        version_messages: &[
            "Invalid MySQL server downgrade",
            "Invalid MySQL server upgrade",
            "on data directory built by version",
            "Cannot boot server with lower version",
            "from dictionary version",
            "Data Dictionary version '",
            "redo log was created with MySQL",
            "redo log was created before MySQL",
        ],
        data_version_prefix: None,
        migration_tools: DUMP,
        cpu: None,
    },
    StockImage {
        name: "mariadb",
        product: "MariaDB",
        template: "mariadb",
        can_import: true,
        accounts: &[
            Account {
                user_variables: &[],
                default_user: Some("root"),
                password_variables: &["MARIADB_ROOT_PASSWORD", "MYSQL_ROOT_PASSWORD"],
                statement: MYSQL_ROOT_STATEMENT,
            },
            Account {
                user_variables: &["MARIADB_USER", "MYSQL_USER"],
                default_user: None,
                password_variables: &["MARIADB_PASSWORD", "MYSQL_PASSWORD"],
                statement: MYSQL_USER_STATEMENT,
            },
        ],
        programs: &["mariadbd", "mysqld"],
        replication_words: &["change master", "mariadb_master_host", "wsrep"],
        client: "MYSQL_PWD=${MARIADB_ROOT_PASSWORD:-$MYSQL_ROOT_PASSWORD} mariadb -uroot",
        prompting_client: "mariadb -uroot -p",
        version_messages: &["redo log was created with MariaDB"],
        data_version_prefix: None,
        migration_tools: DUMP,
        cpu: None,
    },
    StockImage {
        name: "mongo",
        product: "MongoDB",
        template: "mongodb",
        can_import: false,
        accounts: &[Account {
            user_variables: &["MONGO_INITDB_ROOT_USERNAME"],
            default_user: None,
            password_variables: &["MONGO_INITDB_ROOT_PASSWORD"],
            statement: "db.changeUserPassword('{user}', 'NEW_PASSWORD')",
        }],
        programs: &["mongod"],
        replication_words: &["replset"],
        client: "mongosh admin --shell --eval \
                 \"db.auth(process.env.MONGO_INITDB_ROOT_USERNAME, process.env.MONGO_INITDB_ROOT_PASSWORD)\"",
        prompting_client: r#"mongosh admin -u "${MONGO_INITDB_ROOT_USERNAME:-$(cat "$MONGO_INITDB_ROOT_USERNAME_FILE")}""#,
        version_messages: &[
            "UPGRADE PROBLEM: ",
            "version of MongoDB is too recent",
            // Not "Failed to start up WiredTiger under any compatibility version": permission errors cause that too.
            "WiredTiger file version: this build only supports",
            "Invalid featureCompatibilityVersion",
            "Wrong mongod version",
        ],
        data_version_prefix: None,
        migration_tools: DUMP,
        cpu: Some(CpuFeatures { since: "5.0", amd64: "AVX", arm64: "ARMv8.2-A" }),
    },
    StockImage {
        name: "redis",
        product: "Redis",
        template: "redis",
        can_import: false,
        // The server reads its password at each start.
        accounts: &[],
        programs: &["redis-server"],
        replication_words: &["replicaof", "slaveof", "cluster_enabled", "sentinel"],
        client: "redis-cli",
        prompting_client: "redis-cli --askpass",
        version_messages: &["Can't handle RDB format version"],
        data_version_prefix: None,
        migration_tools: DUMP,
        cpu: None,
    },
];

impl StockImage {
    /// Returns the entry for an image name such as `postgres:14`, from Docker Hub or a mirror of it.
    pub fn of(image: &str) -> Option<&'static Self> {
        let reference = Reference::parse(image).ok()?;
        let (folder, name) = reference.repository().rsplit_once('/')?;
        let is_official = folder.rsplit('/').next() == Some("library");
        STOCK_IMAGES.iter().find(|stock| is_official && stock.name == name)
    }

    /// Returns the entry for an application of `stead new`.
    pub fn for_template(app: &str) -> Option<&'static Self> {
        STOCK_IMAGES.iter().find(|stock| stock.template == app)
    }

    /// Returns the account with all privileges, if the entrypoint creates one.
    pub fn administrator(&self) -> Option<&'static Account> {
        self.accounts.first()
    }
}
