-- A rewritten table looks empty to an older snapshot, and a subscribed sequence
-- does not make the inbox a subscriber.

-- @replace idem_set_retention

-- @replace idem_generation

-- @replace idem_health_ring
