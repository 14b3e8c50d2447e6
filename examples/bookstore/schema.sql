-- The services share a database here, but no table.  Install the inbox first.

-- The shop
CREATE TABLE book_order (
	order_id	int PRIMARY KEY,
	title		text NOT NULL,
	cancelled	bool NOT NULL DEFAULT false
);

-- The stock.  It has no unique key, so work that was done twice would show.
CREATE TABLE stock_movement (
	order_id	int NOT NULL,
	title		text NOT NULL,
	copies		int NOT NULL	-- -1 for a reservation, and 1 for its cancellation
);
CREATE INDEX ON stock_movement (order_id);
