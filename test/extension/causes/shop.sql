-- The tables whose constraints the libraries violate; services.py has the same customers.
CREATE TABLE customer (name text PRIMARY KEY);
CREATE TABLE purchase (
	id		text PRIMARY KEY,
	name	text NOT NULL REFERENCES customer,
	copies	int CONSTRAINT copies_check1 CHECK (copies > 0) CONSTRAINT copies_check2 CHECK (copies < 10)
);
INSERT INTO customer VALUES ('alice'), ('Bob Sample'), ('Zoë');
INSERT INTO purchase SELECT name, name, 1 FROM customer;
