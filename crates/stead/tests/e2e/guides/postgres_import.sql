-- A source with one of each thing that an import must bring
create role owner login password 'own''er' createdb;
create role "read ""only""" login password 'reader' connection limit 7;
create role readers;
grant readers to "read ""only""";
alter role owner set search_path = "My Schema", public;
create table notes (id serial primary key, note text);
insert into notes (note) values ('b'), ('A'), ('a'), ('B');

create database "my shop's" owner owner;
revoke connect on database "my shop's" from public;
grant connect on database "my shop's" to readers;
alter database "my shop's" set work_mem = '7MB';
\connect "my shop's"
create extension citext;
create extension pg_stat_statements;
set role owner;
create schema "My Schema";
create table "My Schema"."Orders" (id int generated always as identity primary key, item citext, price money,
  doubled int generated always as (id * 2) stored, at timestamptz default now(), details json);
insert into "My Schema"."Orders" (item, price) select 'Käse' || n, n::numeric from generate_series(1, 5000) n;
grant usage on schema "My Schema" to readers;
grant select on "My Schema"."Orders" to readers;
create table events (id int, day int, primary key (id, day)) partition by range (day);
create table early partition of events for values from (0) to (10);
insert into events values (1, 1), (2, 2);
create table keyless (n int);
alter table keyless replica identity full;
insert into keyless values (1), (1);
create table secrets (id int primary key);
insert into secrets values (1);
alter table secrets enable row level security, force row level security;
create unlogged table cache (key text);
insert into cache values ('kept');
create sequence unused;
select setval('unused', 41, false);
create materialized view z_totals as select count(*) from "My Schema"."Orders";
create materialized view a_report as table z_totals;
create materialized view unfilled as select 1 / 0 as never with no data;
select lo_from_bytea(4242, 'large');
create table audit (id serial primary key);
create function audit() returns trigger language plpgsql as 'begin insert into public.audit default values; return new; end';
create trigger audit after insert on events for each row execute function audit();
