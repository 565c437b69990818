-- Prepares a database of the source for logical replication
create schema stead_import;

-- A value that arrives in the target shows that all earlier commits have arrived
create table stead_import.marker (id int primary key, token text);
insert into stead_import.marker values (1, '');
create publication stead_import for table stead_import.marker;

create table stead_import.changes (change text);

-- Records a schema change, which replication does not copy. It also drops the publication, because the updates of a
-- published table would fail if the change has removed its key
create function stead_import.record_change() returns event_trigger
language plpgsql security definer set search_path = pg_catalog, pg_temp set lock_timeout = '1s' as $$
declare
  objects text[];
begin
  if tg_event = 'sql_drop' then
    objects := array(select object_identity from pg_event_trigger_dropped_objects()
                     where original and not is_temporary);
  elsif tg_tag not in ('REFRESH MATERIALIZED VIEW', 'REINDEX') then
    objects := array(select coalesce(object_identity, lower(object_type)) from pg_event_trigger_ddl_commands()
                     where schema_name is distinct from 'pg_temp' and object_type <> 'LARGE OBJECT');
  end if;
  objects := array(select o from unnest(objects) o where o !~ '^stead_import$| on pg_temp(_\d+)?\.');
  if cardinality(objects) > 0 then
    insert into stead_import.changes values (format('%s: %s', tg_tag, objects[1]));
    begin
      if exists (select from pg_publication where pubname = 'stead_import') then
        drop publication stead_import;
      end if;
    exception when others then
      null;  -- A concurrent change is dropping it
    end;
  end if;
end $$;

create event trigger stead_import_change on ddl_command_end execute procedure stead_import.record_change();
create event trigger stead_import_drop on sql_drop execute procedure stead_import.record_change()
