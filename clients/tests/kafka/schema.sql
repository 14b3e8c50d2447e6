-- Each scenario gets a database of its own, which is a copy of this one.

\connect template1
\ir ../bad_days/schema.sql

ALTER TABLE effect ADD turn int GENERATED ALWAYS AS IDENTITY;
