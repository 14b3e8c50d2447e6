# frozen_string_literal: true

# consumer.rb rails URL...: the Ruby side of measure.py. The file printed is the page's.
require 'active_record'
require 'printed'

CONSUMER = ENV.fetch('CONSUMER')
CLAIM = 'INSERT INTO tuned_inbox VALUES ($1::uuid, now(), 1) ON CONFLICT DO NOTHING'
WORK = 'INSERT INTO shipment VALUES ($1)'

# Returns the number of rows.
def execute(statement, id)
  ActiveRecord::Base.connection.exec_update(statement, 'SQL', [id])
end

def with_table(id, checks:)
  ActiveRecord::Base.transaction do
    next unless execute(CLAIM, id) == 1

    execute(WORK, id)
    ActiveRecord::Base.connection.exec_query('SELECT 1') if checks
  end
end

handles = Hash.new(->(id) { Inbox.once(id, CONSUMER) { execute(WORK, id) } })
handles['tuned'] = ->(id) { with_table(id, checks: false) }
handles['checked'] = ->(id) { with_table(id, checks: true) }

# The page's code uses ActiveRecord::Base, so each database gets a connection handler of its own.
targets = ARGV.drop(1).map do |url|
  handler = ActiveRecord::Base.connection_handler = ActiveRecord::ConnectionAdapters::ConnectionHandler.new
  ActiveRecord::Base.establish_connection(url)
  ActiveRecord::Base.connection # The thread keeps it, because each checkout would take a round trip.
  [handler, handles[File.basename(url)]]
end

$stdout.sync = true
$stdin.each_line do |line|
  target, *ids = line.split
  ActiveRecord::Base.connection_handler, handle = targets[Integer(target)]
  ids.each(&handle)
  print "done\n"
end
