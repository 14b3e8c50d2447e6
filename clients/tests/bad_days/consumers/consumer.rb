# consumer.rb QUEUE: the Ruby example. ../trial.py describes the handler.
require 'net/http'
require_relative '../../../../examples/ruby/consumer'

def handle(db, id, body, headers)
  db.exec_params('INSERT INTO effect VALUES ($1, $2)', [QUEUE, id])
  db.exec_params('SELECT inbox.idem_send_text($1, $2)', ["#{QUEUE}.out", id])
  fields = JSON.parse(body)
  Net::HTTP.get_response(URI(fields['call'])).value if fields['call']
  case fields['then']
  when 'fail' then raise 'no such tenant'
  when 'crash' then Process.kill('KILL', Process.pid)
  when 'hang' then loop { swallow { sleep } }
  when 'swallow' then swallow { db.exec('SELECT FROM no_such_table') }
  when 'rollback' then db.exec('ROLLBACK')
  when 'panic' then raise SystemStackError
  when 'mute' then raise ''
  when 'garble' then raise "Zoë \0\xff"
  when 'invalid' then raise InvalidMessage, 'no title'
  when 'echo' then raise headers['note']
  end
end

def swallow
  yield
rescue StandardError
  nil
end

main
