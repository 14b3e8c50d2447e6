// This file gives each message one effect, by following idem_inbox's docs/sql/protocol.md.
// Copy it into a package of yours. It needs only the standard library, and works with any broker.

package main

import (
	"context"
	"crypto/rand"
	"crypto/sha256"
	"database/sql"
	"database/sql/driver"
	"encoding/json"
	"errors"
	"fmt"
	"log"
	"runtime/debug"
	"strconv"
	"strings"
	"sync"
	"time"
	"unicode/utf8"
)

// Message has the same content on every try.
type Message struct {
	ID      string
	Body    []byte
	Headers map[string]string
}

// Tx is the transaction that holds a message's claim. Only the inbox can end it.
type Tx interface {
	ExecContext(ctx context.Context, query string, args ...any) (sql.Result, error)
	PrepareContext(ctx context.Context, query string) (*sql.Stmt, error)
	QueryContext(ctx context.Context, query string, args ...any) (*sql.Rows, error)
	QueryRowContext(ctx context.Context, query string, args ...any) *sql.Row
}

// Handler does a message's work in tx. An error or a panic rolls it back. Several run at once.
type Handler func(ctx context.Context, tx Tx, m Message) error

var (
	// ErrInvalidMessage, or an error that wraps it, parks a message without any retry.
	ErrInvalidMessage = errors.New("invalid message")
	// ErrClosed means that a message must not be acknowledged.
	ErrClosed = errors.New("the inbox is closed")
)

// Options that are zero have their defaults.
type Options struct {
	Schema        string        // the inbox's schema; by default, it is on the search path
	Slots         int           // how many deliveries are handled at once; 10
	RetrySlots    int           // how many stored messages are, in addition; 4
	TimeLimit     time.Duration // for each transaction, including its handler; 60 s
	Grace         time.Duration // how long Close lets handlers finish; 20 s
	CompareAsJSON bool          // compare copies of a message as JSON, instead of byte for byte
}

// In every statement about a message, $1 is its id, $2 the consumer, and $3 the body if it has one.
const (
	asBytes = "inbox.idem_fingerprint($3::bytea)"
	asJSON  = "inbox.idem_fingerprint(convert_from($3::bytea, 'UTF8')::jsonb)"

	claimSQL        = "SELECT inbox.idem_claim($1::text, $2::text, FINGERPRINT)::text"
	claimInOrderSQL = "SELECT inbox.idem_claim_in_order($1::text, $2::text, $4::text, FINGERPRINT)::text"
	claimRetrySQL   = "SELECT inbox.idem_claim_retry($1::text, $2::text)::text"
	receiveSQL      = "SELECT inbox.idem_receive($1::text, $2::text, $3::bytea, $4::text::jsonb, FINGERPRINT)"
	failSQL         = "SELECT inbox.idem_fail($1::text, $2::text, $5::text, $3::bytea, $4::text::jsonb, FINGERPRINT, $6::bool)"
	parkSQL         = "SELECT inbox.idem_fail($1::text, $2::text, $5::text, $3::bytea, $4::text::jsonb, " + asBytes + ", false)"
	parkLargeSQL    = "SELECT inbox.idem_dead($1::text, $2::text, $4::text, to_jsonb(encode($3::bytea, 'escape')))"
	reportSQL       = "SELECT inbox.idem_fail($1::text, $2::text, $3::text, NULL::bytea, jsonb_build_object('$idem_existing', true), retry => $4::bool)"
	postponeSQL     = "SELECT inbox.idem_postpone($1::text, $2::text, '1 s')"
	setKeySQL       = "SELECT inbox.idem_set_key($1::text, $2::text, $3::text)"

	// Only one, because a crash counts against every letter that was taken.
	takeSQL = `SELECT message_id, body, body IS NOT NULL, reason,
			(SELECT coalesce(json_object_agg(key, value), '{}')::text FROM jsonb_each_text(headers))
		FROM inbox.idem_retry_take($1::text, 1, $2::text::interval, $3::int)`

	// With these limits, the server releases a message even if this process freezes.
	beginSQL = "BEGIN; SET LOCAL statement_timeout = TIME_LIMIT; SET LOCAL idle_in_transaction_session_timeout = TIME_LIMIT"

	// This fails if the handler has swallowed a SQL error, or has ended the transaction and so
	// holds no claim. COMMIT alone would report success in both cases.
	commitWorkSQL = "SELECT 1 / inbox.idem_finish(); COMMIT"

	// A transaction that only finds an earlier one's record writes nothing, so its commit would
	// not wait for a synchronous standby, which may still lack that record.
	commitDurablySQL = `DO $$ BEGIN
			IF current_setting('synchronous_standby_names') <> '' THEN
				PERFORM pg_logical_emit_message(true, 'idem_inbox', '');
				RAISE SQLSTATE 'ID000';
			END IF;
		EXCEPTION WHEN SQLSTATE 'ID000' THEN END $$; COMMIT`

	substitute = "substitute:"
)

// Inbox runs one consumer's handler.
type Inbox struct {
	db       *sql.DB
	consumer string
	handler  Handler
	options  Options
	expand   func(statement string) string // fills in the options

	accepting, alive context.Context // the first ends when Close begins, the second after the grace period
	stop, abort      context.CancelFunc
	running          sync.WaitGroup
	slots            chan struct{}
	idle             chan func() // a goroutine that has run a transaction waits here for the next

	mu        sync.Mutex
	lastOfKey map[string]chan struct{} // each is closed when its delivery has ended
}

// NewInbox starts retrying the consumer's stored messages. The database need not be up yet.
// Let db keep Slots + RetrySlots idle connections.
func NewInbox(db *sql.DB, consumer string, handler Handler, options Options) (*Inbox, error) {
	setDefault(&options.Slots, 10)
	setDefault(&options.RetrySlots, 4)
	setDefault(&options.TimeLimit, 60*time.Second)
	setDefault(&options.Grace, 20*time.Second)
	if db == nil || !isStorable(consumer) || handler == nil {
		return nil, errors.New("an inbox needs a database, a consumer's name and a handler")
	}
	if options.Slots < 0 || options.RetrySlots < 0 || options.TimeLimit < time.Millisecond {
		return nil, errors.New("an inbox needs slots, and a time limit of at least a millisecond")
	}
	prefix, fingerprint := "", asBytes
	if options.Schema != "" {
		prefix = `"` + strings.ReplaceAll(options.Schema, `"`, `""`) + `".`
	}
	if options.CompareAsJSON {
		fingerprint = asJSON
	}
	limit := fmt.Sprint((options.TimeLimit + time.Second).Milliseconds())
	in := &Inbox{
		db: db, consumer: consumer, handler: handler, options: options,
		expand: strings.NewReplacer("inbox.", prefix, "TIME_LIMIT", limit,
			"FINGERPRINT", strings.ReplaceAll(fingerprint, "inbox.", prefix)).Replace,
		slots:     make(chan struct{}, options.Slots),
		idle:      make(chan func()),
		lastOfKey: map[string]chan struct{}{},
	}
	in.accepting, in.stop = context.WithCancel(context.Background())
	in.alive, in.abort = context.WithCancel(context.Background())
	in.running.Add(options.RetrySlots)
	// A letter whose last try was never reported may have killed its process, or may have died with
	// another. Only one loop takes those, which tells them apart. It starts late, so that the
	// broker's redeliveries are stored before the next crash.
	go in.retryLoop(1, 3*time.Second)
	for i := 1; i < options.RetrySlots; i++ {
		go in.retryLoop(0, 0)
	}
	return in, nil
}

// Submit returns at once. It calls done with nil when the message is processed or stored, and
// can be acknowledged. That waits while the database is away. The only error is ErrClosed.
//
// Messages with the same key, unless it is empty, take effect in the order of these calls.
// Pass the broker's flag as redelivered, or true if you cannot tell.
func (in *Inbox) Submit(m Message, key string, redelivered bool, done func(error)) {
	m = storableCopy(m)
	if key != "" && !isStorable(key) {
		key = fmt.Sprintf("sha256:%x", sha256.Sum256([]byte(key)))
	}
	in.mu.Lock()
	defer in.mu.Unlock()
	if in.accepting.Err() != nil {
		go done(ErrClosed)
		return
	}
	previous, ended := in.lastOfKey[key], make(chan struct{})
	if key != "" {
		in.lastOfKey[key] = ended
	}
	in.running.Add(1)
	go func() {
		defer in.running.Done()
		if previous != nil {
			<-previous // if that ends with ErrClosed, so does this one
		}
		in.slots <- struct{}{}
		err := in.deliver(m, key, redelivered)
		<-in.slots
		close(ended)
		in.mu.Lock()
		if in.lastOfKey[key] == ended {
			delete(in.lastOfKey, key)
		}
		in.mu.Unlock()
		done(err)
	}()
}

// Close starts nothing new, waits for the grace period at most, and ends the remaining transactions.
func (in *Inbox) Close() {
	in.mu.Lock()
	in.stop()
	in.mu.Unlock()
	timer := time.AfterFunc(in.options.Grace, in.abort)
	defer timer.Stop()
	in.running.Wait()
}

// Delivering

func (in *Inbox) deliver(m Message, key string, redelivered bool) error {
	if in.accepting.Err() != nil {
		return ErrClosed
	}
	if !isStorable(m.ID) || strings.HasPrefix(m.ID, substitute) {
		return in.parkAsSubstitute(m, key, "the id is missing or invalid")
	}
	// It may be what killed the last process. Once it is stored, its tries are counted.
	if redelivered {
		if err := in.store(receiveSQL, m.ID, key, m.Body, headersOf(m)); !isInvalid(err) {
			return err
		}
	}
	claim, args := claimSQL, []any{m.ID, in.consumer, m.Body}
	if key != "" {
		claim, args = claimInOrderSQL, append(args, key)
	}
	outcome, err := in.process(m, claim, args...)
	switch {
	case err != nil:
	case outcome == "claimed", outcome == "duplicate":
		return nil
	case outcome == "out_of_order":
		if err = in.store(receiveSQL, m.ID, key, m.Body, headersOf(m)); !isInvalid(err) {
			return err
		}
	default:
		err = errors.New(outcome)
	}
	return in.fail(m, key, err)
}

// process is one try. It returns the claim's outcome, once the transaction has committed.
func (in *Inbox) process(m Message, claim string, args ...any) (string, error) {
	var outcome string
	err := in.transact(func(ctx context.Context, tx Tx) (string, error) {
		err := tx.QueryRowContext(ctx, in.expand(claim), args...).Scan(&outcome)
		if err != nil || outcome != "claimed" {
			return commitDurablySQL, err
		}
		return commitWorkSQL, in.handler(ctx, tx, storableCopy(m))
	})
	if err != nil {
		return "", err
	}
	return outcome, nil
}

// Storing

func (in *Inbox) fail(m Message, key string, failure error) error {
	reason := describe(failure)
	log.Printf("message %q failed: %s", m.ID, reason)
	err := in.store(failSQL, m.ID, key, m.Body, headersOf(m), reason, !isInvalid(failure))
	if isInvalid(err) { // perhaps the body should be JSON, and is not
		err = in.store(parkSQL, m.ID, key, m.Body, headersOf(m), reason)
	}
	if isInvalid(err) {
		err = in.parkAsSubstitute(m, key, reason)
	}
	return err
}

func (in *Inbox) parkAsSubstitute(m Message, key, problem string) error {
	var random [16]byte
	if _, err := rand.Read(random[:]); err != nil {
		panic(err)
	}
	id, reason := fmt.Sprintf("%s%x", substitute, random), fmt.Sprintf("id %+.1100q: %s", m.ID, problem)
	log.Printf("parking %s, %s", id, reason)
	err := in.store(parkSQL, id, key, m.Body, headersOf(m), reason)
	for isInvalid(err) {
		// This takes a far larger body, but no headers.
		if err = in.store(parkLargeSQL, id, key, m.Body, reason); err != nil && !in.pause(time.Second) {
			return ErrClosed
		}
	}
	return err
}

// store repeats the statement until it commits, the database refuses its values, or the inbox closes.
func (in *Inbox) store(statement, id, key string, args ...any) error {
	for {
		err := in.transact(func(ctx context.Context, tx Tx) (string, error) {
			_, err := tx.ExecContext(ctx, in.expand(statement), append([]any{id, in.consumer}, args...)...)
			if err == nil && key != "" {
				_, err = tx.ExecContext(ctx, in.expand(setKeySQL), id, in.consumer, key)
			}
			return commitDurablySQL, err
		})
		if err == nil {
			return nil
		}
		log.Printf("cannot store message %q: %s", id, describe(err))
		if isInvalid(err) {
			return err
		}
		if !in.pause(time.Second) {
			return ErrClosed
		}
	}
}

// Retrying

type letter struct {
	Message
	reason  string
	hasBody bool
}

func (in *Inbox) retryLoop(maxUnreported int, delay time.Duration) {
	defer in.running.Done()
	for in.pause(delay) {
		delay = time.Second
		l, err := in.take(maxUnreported)
		if l != nil {
			delay, err = 0, in.retry(l)
		}
		if err != nil {
			log.Printf("cannot retry stored messages: %s", describe(err))
		}
	}
}

// take returns nil if no letter is due.
func (in *Inbox) take(maxUnreported int) (*letter, error) {
	var l letter
	lease := fmt.Sprintf("%d ms", (in.options.TimeLimit + 5*time.Second).Milliseconds())
	err := in.transact(func(ctx context.Context, tx Tx) (string, error) {
		var headers []byte
		err := tx.QueryRowContext(ctx, in.expand(takeSQL), in.consumer, lease, maxUnreported).
			Scan(&l.ID, &l.Body, &l.hasBody, &l.reason, &headers)
		if errors.Is(err, sql.ErrNoRows) {
			return "COMMIT", nil // even an empty take may have moved a key's line forward
		} else if err != nil {
			return "", err
		}
		return "COMMIT", json.Unmarshal(headers, &l.Headers)
	})
	if err != nil || l.ID == "" {
		return nil, err
	}
	return &l, nil
}

func (in *Inbox) retry(l *letter) error {
	// Under a substitute id, the inbox cannot tell whether the work was done before.
	if strings.HasPrefix(l.ID, substitute) || !l.hasBody {
		log.Printf("parking %q again: it lacks its own id or its body", l.ID)
		return in.store(reportSQL, l.ID, "", l.reason, false)
	}
	outcome, err := in.process(l.Message, claimRetrySQL, l.ID, in.consumer)
	if err != nil {
		log.Printf("stored message %q failed: %s", l.ID, describe(err))
		return in.store(reportSQL, l.ID, "", describe(err), !isInvalid(err))
	}
	if outcome == "busy" {
		return in.store(postponeSQL, l.ID, "")
	}
	return nil
}

// Transactions

// A transaction returns the statement that commits it.
type transaction func(ctx context.Context, tx Tx) (commit string, err error)

// transact runs work in another goroutine, so that a handler or a driver that ignores its context
// can be left behind. So after an error, do not read the variables that work writes.
func (in *Inbox) transact(work transaction) error {
	ctx, cancel := context.WithTimeout(in.alive, in.options.TimeLimit)
	defer cancel()
	result, connected := make(chan error, 1), make(chan func(reuse bool), 1)
	in.start(func() {
		conn, err := in.db.Conn(ctx)
		if err != nil {
			result <- err
			return
		}
		release := releaserOf(conn)
		connected <- release
		err = in.runOn(ctx, conn, work)
		reuse := err == nil
		if err != nil && sqlState(err) != "25006" { // read-only, as after a switchover
			_, broken := conn.ExecContext(ctx, "ROLLBACK")
			reuse = broken == nil
		}
		release(reuse && ctx.Err() == nil)
		result <- err
	})
	select {
	case err := <-result:
		if ctx.Err() == nil { // a canceled COMMIT can report success before the standby has it
			return err
		}
	case <-ctx.Done():
	}
	select {
	case release := <-connected:
		go release(false)
	default:
	}
	return fmt.Errorf("the time limit was exceeded: %w", ctx.Err())
}

// start is like "go job()", but spares most transactions the growing of a new stack.
func (in *Inbox) start(job func()) {
	select {
	case in.idle <- job:
	default:
		go in.runJobs(job)
	}
}

func (in *Inbox) runJobs(job func()) {
	for {
		job()
		select {
		case job = <-in.idle:
		case <-in.accepting.Done():
			return
		}
	}
}

// runOn does not use sql.Tx, which would cost more round trips. With lib/pq, it would also
// keep writing to an old primary that was made read-only with default_transaction_read_only.
func (in *Inbox) runOn(ctx context.Context, conn *sql.Conn, work transaction) (err error) {
	defer func() {
		if value := recover(); value != nil {
			err = fmt.Errorf("panic: %v", value)
			log.Printf("%s\n%s", describe(err), debug.Stack())
		}
	}()
	if _, err := conn.ExecContext(ctx, in.expand(beginSQL)); err != nil {
		return err
	}
	// The wrapper hides BeginTx from an ORM that would look for it, and then commit.
	commit, err := work(ctx, struct{ Tx }{conn})
	if err == nil {
		err = ctx.Err()
	}
	if err == nil {
		_, err = conn.ExecContext(ctx, in.expand(commit))
	}
	return err
}

// releaserOf returns a function whose first call gives conn back to its pool, or closes it for good.
func releaserOf(conn *sql.Conn) func(reuse bool) {
	var once sync.Once
	return func(reuse bool) {
		once.Do(func() {
			// Raw can panic if a handler's failing query closes conn at the same moment.
			defer func() { _ = recover() }()
			if !reuse {
				_ = conn.Raw(func(any) error { return driver.ErrBadConn })
			}
			_ = conn.Close()
		})
	}
}

// pause returns false if the inbox closes.
func (in *Inbox) pause(delay time.Duration) bool {
	select {
	case <-time.After(delay):
	case <-in.accepting.Done():
	}
	return in.accepting.Err() == nil
}

// Messages and errors

func isStorable(name string) bool {
	return name != "" && len(name) <= 1024 && utf8.ValidString(name) && !strings.Contains(name, "\x00")
}

func storableCopy(m Message) Message {
	headers := make(map[string]string, len(m.Headers))
	for name, value := range m.Headers {
		if isStorable(name) && !strings.HasPrefix(name, "$idem_") {
			headers[name] = strings.ToValidUTF8(strings.ReplaceAll(value, "\x00", "\uFFFD"), "\uFFFD")
		}
	}
	// A nil body would be NULL, which is never retried.
	return Message{ID: m.ID, Body: append([]byte{}, m.Body...), Headers: headers}
}

func headersOf(m Message) string {
	text, _ := json.Marshal(m.Headers) // strings cannot fail
	return string(text)
}

func sqlState(err error) string {
	var fromServer interface{ SQLState() string }
	if errors.As(err, &fromServer) {
		return fromServer.SQLState()
	}
	return ""
}

// isInvalid says whether a retry would fail too. SQLSTATE class 22 is bad data, and 54 is a limit.
func isInvalid(err error) bool {
	state := sqlState(err)
	return errors.Is(err, ErrInvalidMessage) || strings.HasPrefix(state, "22") || strings.HasPrefix(state, "54")
}

// describe returns one line of ASCII, which a database of any encoding accepts. The inbox's views
// decode the escapes of a line that begins with a word and a colon.
func describe(err error) string {
	quoted := strconv.QuoteToASCII(fmt.Sprintf("error: %.2000v", err))
	return strings.ReplaceAll(quoted[1:len(quoted)-1], `\"`, `"`)
}

func setDefault[T int | time.Duration](option *T, value T) {
	if *option == 0 {
		*option = value
	}
}
