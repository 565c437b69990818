-- The source of mysql_import.rs. Versioned comments select the engine: MariaDB ignores those for MySQL 5.7 and later.
SET NAMES utf8mb4, sql_mode = 'NO_AUTO_VALUE_ON_ZERO';
CREATE DATABASE IF NOT EXISTS store;
CREATE DATABASE `odd name` CHARACTER SET latin1 COLLATE latin1_german2_ci;
CREATE TABLE `odd name`.`a"b'c\d` (`c``d` VARCHAR(9) PRIMARY KEY);
INSERT INTO `odd name`.`a"b'c\d` VALUES ('Müller');
USE store;

CREATE TABLE written (n INT PRIMARY KEY);
CREATE TABLE kinds (
  id INT AUTO_INCREMENT PRIMARY KEY, single FLOAT, wide DOUBLE, exact DECIMAL(40, 20), padded INT(6) ZEROFILL,
  bits BIT(64), choice ENUM('2', '1'), choices SET('a', 'b'), day DATE, moment TIMESTAMP(6) NULL, span TIME(3),
  era YEAR, words TEXT, wide_text VARCHAR(9) CHARACTER SET utf16, bytes LONGBLOB, document JSON, place POINT,
  twice DOUBLE AS (wide * 2) STORED, hidden INT INVISIBLE /*M! , address INET6, token UUID */
);
INSERT INTO kinds (id) VALUES (0);
INSERT INTO kinds VALUES (1, 1234567, 0.1e0 + 0.2e0, 1.00000000000000000001, 7, ~0, '1', 'a,b', '0000-00-00',
  '2020-10-25 01:30:00.000001', '-838:59:58.5', 0, 'NULL\t\n\\''\0🙂', 'é', X'00FF0D0A',
  JSON_OBJECT('price', 1.50, 'name', 'é'), POINT(1, 2), DEFAULT /*M! , '::1', UUID() */);
INSERT INTO kinds (id, words, bytes, hidden) VALUES (2, '', REPEAT('x', 9000000), 5), (90, NULL, NULL, NULL);
DELETE FROM kinds WHERE id = 90;

CREATE TABLE parents (id INT PRIMARY KEY, filler TEXT);
CREATE TABLE children (id INT PRIMARY KEY, parent INT, FOREIGN KEY (parent) REFERENCES parents (id));
INSERT INTO parents WITH RECURSIVE numbers (n) AS (SELECT 1 UNION SELECT n + 1 FROM numbers WHERE n < 900)
  SELECT n, REPEAT(n, 1000) FROM numbers;
INSERT INTO children VALUES (1, 1);
CREATE TABLE audit (id SERIAL PRIMARY KEY, what TEXT);
/*M! CREATE SEQUENCE tickets NOCACHE */;
/*M! DO NEXTVAL(tickets), NEXTVAL(tickets) */;

CREATE ROLE reader;
GRANT SELECT ON store.* TO reader;
CREATE USER analyst IDENTIFIED BY 'it''s secret' WITH MAX_USER_CONNECTIONS 7;
GRANT reader TO analyst;
/*!80000 SET DEFAULT ROLE reader TO analyst */;
/*M! SET DEFAULT ROLE reader FOR analyst */;
GRANT INSERT (what) ON audit TO analyst;
GRANT SELECT ON children TO analyst;
CREATE USER former IDENTIFIED BY 'former' ACCOUNT LOCK;
CREATE USER mysql IDENTIFIED BY 'not internal';
CREATE TABLE dropped (n INT);
GRANT SELECT ON dropped TO analyst;
DROP TABLE dropped;

CREATE FUNCTION answer() RETURNS INT DETERMINISTIC RETURN 42;
GRANT EXECUTE ON FUNCTION answer TO analyst;
CREATE DEFINER = analyst VIEW answers AS SELECT id, answer() answer FROM children;
CREATE TRIGGER log_child AFTER INSERT ON children FOR EACH ROW INSERT INTO audit (what) VALUES ('child');
CREATE EVENT tick ON SCHEDULE EVERY 1 SECOND DO INSERT INTO audit (what) VALUES (@@hostname);
CREATE EVENT paused ON SCHEDULE EVERY 1 SECOND DISABLE DO DELETE FROM written;
