#!/usr/bin/ruby
# A whole RabbitMQ consumer, on the gems bunny and pg: AMQP_URL=amqp://... PGHOST=... consumer.rb QUEUE
# The queue's name serves as the consumer's name. The inbox's schema must be on the search path.
%w[bunny json pg timeout].each { |library| require library }

QUEUE = ARGV.fetch(0)
AMQP_URL = ENV.fetch('AMQP_URL')
TIME_LIMIT = Integer(ENV.fetch('TIME_LIMIT', 60)) # seconds for each transaction, including its handler
DELIVER = 'SELECT idem_deliver($1::bytea, $2, $3, $4, idem_text($5), $6, $7)'.freeze
DEFER = 'SELECT idem_defer($1::bytea, $2, $3, $4, idem_text($5), $6, idem_text($7), $8)'.freeze
InvalidMessage = Class.new(StandardError) # raise it to park a message without any retry

# Your work goes here. It must not commit or roll back.
def handle(db, _id, body, _headers)
  db.exec_params(<<~SQL, [QUEUE, bytes(body)])
    INSERT INTO reservation SELECT $1, (d->>'order_id')::int, d->>'title', (d->>'copies')::int
    FROM (SELECT convert_from($2, 'UTF8')::jsonb->'data') AS message (d)
  SQL
end

def bytes(value) = { value: value&.to_s, format: 1 }
def text(value) = String.new(value.to_s, encoding: 'UTF-8').scrub

def with_database
  Timeout.timeout(TIME_LIMIT) { yield @db ||= PG.connect }
rescue Exception
  @db.close if @db && !@db.finished? # rolls back, and drops a connection that is broken, silent or read-only
  @db = nil
  raise
end

# Runs one statement in autocommit, and returns its first row.
def repeat_until_committed(sql, values)
  with_database { |db| db.exec_params(sql, values).first }
rescue PG::Error, Timeout::Error => error
  warn "waiting for the database: #{error.inspect}"
  sleep 1
  @stopping ? exit : retry
end

def process_or_store(id, body, headers, key, origin)
  message = [bytes(id), QUEUE, bytes(body), headers, bytes(key), origin]
  with_database do |db|
    db.exec('BEGIN')
    if db.exec_params(DELIVER, [*message, "#{TIME_LIMIT + 1} s"]).getvalue(0, 0) == 'claimed'
      handle(db, text(id), body.dup, JSON.parse(headers))
      db.exec('SELECT idem_done()')
    end
    db.exec('COMMIT')
  end
rescue Exception => error # also a stack overflow or a missing library
  warn "message #{id.inspect} failed: #{error.inspect}"
  code = error.result&.error_field(PG::PG_DIAG_SQLSTATE) if error.is_a?(PG::Error)
  code = '22000' if error.is_a?(InvalidMessage)
  repeat_until_committed(DEFER, [*message, bytes("#{error.class}: #{error.message}"), code])
end

def deliver(delivery, properties, body)
  headers = (properties.headers || {}).compact
  json = JSON.generate(headers.to_h { |name, value| [text(name), text(value)] })
  origin = delivery.redelivered ? 'redelivered' : 'new'
  process_or_store(properties.message_id, body, json, headers['idem-ordering-key'], origin)
  delivery.channel.ack(delivery.delivery_tag)
end

# Tries one stored message. Returns when to check for the next.
def retry_stored
  row = repeat_until_committed('SELECT * FROM idem_take($1, $2)', [QUEUE, "#{TIME_LIMIT} s"])
  process_or_store(row['message_id'], @db.unescape_bytea(row['body']), row['headers'], nil, 'stored') if row
  row ? Time.now : Time.now + 1
end

def consume
  link = Thread.new { sleep } # Bunny raises network errors in this thread, which spares the handler
  broker = Bunny.new(AMQP_URL, session_error_handler: link, automatically_recover: false,
                               recover_from_connection_close: false).start
  channel = broker.create_channel.tap { |opened| opened.prefetch(20) }
  deliveries = Queue.new
  channel.queue(QUEUE, passive: true).subscribe(manual_ack: true) { |*delivery| deliveries << delivery }
  next_take = Time.now
  while link.alive? && channel.open? && channel.any_consumers? && !@stopping
    deliver(*deliveries.pop) unless deliveries.empty?
    next_take = retry_stored if Time.now >= next_take && !@stopping
    sleep 0.01 if deliveries.empty? && Time.now < next_take
  end
ensure
  link.kill
  broker&.close
end

def main
  %w[TERM INT].each { |signal| trap(signal) { @stopping = true } }
  consume until @stopping
rescue StandardError => error
  warn "waiting for the broker: #{error.inspect}"
  sleep 1
  retry
end

main if $PROGRAM_NAME == __FILE__
