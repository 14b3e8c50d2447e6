-- Another consumer whose work cannot be rolled back: it charges a card.  Its
-- mark is before the charge.

SELECT outcome, attempt FROM idem_begin(:'message', 'payment.charge-card') \gset
SELECT :'outcome' = 'claimed' AS claimed \gset
\if :claimed
	\! eval "$at_mark"
	\! "$provider" execute "payment.charge-card/$message" "charge: 2 copies of Dune"
	SELECT idem_complete(:'message', 'payment.charge-card', attempt => :attempt) AS done \gset
\endif

\echo :outcome
