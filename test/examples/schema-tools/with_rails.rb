# with_rails.rb migrate 1|2, dump DIRECTORY, or load FILE

require "active_record"

class CreateInbox < ActiveRecord::Migration[6.1]
  def up
    create_schema "inbox"
    execute "CREATE EXTENSION idem_inbox SCHEMA inbox"
    create_table :book
  end
end

class AddTitle < ActiveRecord::Migration[6.1]
  def change
    add_column :book, :title, :text
  end
end

config = { adapter: "postgresql", database: ENV.fetch("PGDATABASE") }
tasks = ActiveRecord::Tasks::DatabaseTasks
ActiveRecord::Base.establish_connection(config)
ActiveRecord::Migration.verbose = false

command, argument = ARGV
case command
when "migrate"
  { "1" => CreateInbox, "2" => AddTitle }.fetch(argument).migrate(:up)
when "dump"
  tasks.structure_dump(config, "#{argument}/structure.sql")
  $stdout.reopen("#{argument}/schema.rb", "w")
  ActiveRecord::SchemaDumper.dump
when "load"
  $stdout.reopen(File::NULL)
  argument.end_with?(".rb") ? load(argument) : tasks.structure_load(config, argument)
else
  abort "unknown command: #{command}"
end
