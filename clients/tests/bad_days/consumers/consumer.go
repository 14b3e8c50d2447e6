// consumer pgx|postgres QUEUE: the Go example. ../trial.py describes the handler.
package main

import (
	"context"
	"database/sql"
	"encoding/json"
	"errors"
	"fmt"
	"log"
	"net/http"
	"os"
	"syscall"
	"time"

	_ "github.com/jackc/pgx/v4/stdlib"
	_ "github.com/lib/pq"
)

var driverName, queue = os.Args[1], os.Args[2]

func handle(ctx context.Context, tx Tx, m Message) error {
	if _, err := tx.ExecContext(ctx, "INSERT INTO effect VALUES ($1, $2)", queue, m.ID); err != nil {
		return err
	}
	if _, err := tx.ExecContext(ctx, "SELECT inbox.idem_send_text($1, $2)", queue+".out", m.ID); err != nil {
		return err
	}
	var body struct{ Call, Then string }
	if err := json.Unmarshal(m.Body, &body); err != nil {
		return err
	}
	if body.Call != "" {
		response, err := http.Get(body.Call)
		if err != nil {
			return err
		}
		response.Body.Close()
		if response.StatusCode != http.StatusOK {
			return fmt.Errorf("the endpoint answered %d", response.StatusCode)
		}
	}
	switch body.Then {
	case "fail":
		return errors.New("no such tenant")
	case "crash":
		return syscall.Kill(os.Getpid(), syscall.SIGKILL)
	case "hang":
		select {}
	case "swallow":
		_, _ = tx.ExecContext(ctx, "SELECT FROM no_such_table")
	case "rollback":
		_, _ = tx.ExecContext(ctx, "ROLLBACK")
	case "panic":
		panic("a bug")
	case "mute":
		return errors.New("")
	case "garble":
		return errors.New("Zoë \x00\xff")
	case "invalid":
		return fmt.Errorf("%w: no title", ErrInvalidMessage)
	case "echo":
		return errors.New(m.Headers["note"])
	}
	return nil
}

func main() {
	db, err := sql.Open(driverName, "sslmode=disable")
	if err != nil {
		log.Fatal(err)
	}
	db.SetMaxIdleConns(14)
	limit, _ := time.ParseDuration(os.Getenv("TIME_LIMIT") + "s") // zero if it is not set
	inbox, err := NewInbox(db, queue, handle, Options{Schema: "inbox", TimeLimit: limit, Grace: limit})
	if err != nil {
		log.Fatal(err)
	}
	consume(os.Getenv("AMQP_URL"), queue, inbox)
}
