CREATE TABLE subscriptions (id int PRIMARY KEY, status text, version int);
