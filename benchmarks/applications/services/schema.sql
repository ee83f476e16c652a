CREATE TABLE charges (position serial, id int UNIQUE);
CREATE TABLE balances (account text PRIMARY KEY, total bigint);
CREATE TABLE processed (id int PRIMARY KEY);
CREATE TABLE orders (id int PRIMARY KEY);
CREATE TABLE outbox (id int PRIMARY KEY);
