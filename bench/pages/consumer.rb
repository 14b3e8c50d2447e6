# frozen_string_literal: true

# consumer.rb rails URL...: the Ruby side of measure.py. The file printed is the page's.
require 'active_record'
require 'printed'

CLAIM = 'INSERT INTO tuned_inbox VALUES ($1::uuid, now(), 1) ON CONFLICT DO NOTHING'
WORK = 'INSERT INTO shipment VALUES ($1)'

# Returns the number of rows.
def execute(statement, id)
  ActiveRecord::Base.connection.exec_update(statement, 'SQL', [id])
end

with_inbox = ->(id) { Inbox.once(id, 'inventory') { execute(WORK, id) } }
with_table = ->(id) { ActiveRecord::Base.transaction { execute(WORK, id) if execute(CLAIM, id) == 1 } }

# The page's code uses ActiveRecord::Base, so each database gets a connection handler of its own.
targets = ARGV.drop(1).map do |url|
  handler = ActiveRecord::Base.connection_handler = ActiveRecord::ConnectionAdapters::ConnectionHandler.new
  ActiveRecord::Base.establish_connection(url)
  ActiveRecord::Base.connection # The thread keeps it, because each checkout would take a round trip.
  [handler, url.end_with?('/tuned') ? with_table : with_inbox]
end

$stdout.sync = true
$stdin.each_line do |line|
  target, *ids = line.split
  ActiveRecord::Base.connection_handler, handle = targets[Integer(target)]
  ids.each(&handle)
  print "done\n"
end
