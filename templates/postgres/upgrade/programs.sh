#!/bin/sh
# Fills /tmp/bin with programs that follow the major version of the data, which an upgrade or a restore can change
set -eu
mkdir -p /tmp/bin
cd /tmp/bin
cat > postgres <<'END'
#!/bin/sh
[ ! -s /data/current/PG_VERSION ] || read -r PG_MAJOR < /data/current/PG_VERSION
exec "/usr/lib/postgresql/$PG_MAJOR/bin/${0##*/}" "$@"
END
chmod +x postgres
for program in initdb pg_controldata pg_ctl pg_dump pg_isready pg_restore pg_rewind pg_waldump; do
  ln -sf postgres $program
done
ln -sf "$(command -v pg_basebackup)" .  # The newest version also copies older servers
