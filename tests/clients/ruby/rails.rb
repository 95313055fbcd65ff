# Sidekiq with a worker of its own, Rails' cache and Rack's sessions. Each case is told in a line, `ok NAME` or `not ok NAME` and why.
#
# Applications use the port APP_PORT and workers WORKER_PORT: two nodes of a ring, or the same lone server.
require_relative "jobs"
require "active_support"
require "active_support/cache/redis_cache_store"
require "rack/mock"
require "rack/session/redis"
require "sidekiq/api"

URLS = ENV.values_at("APP_PORT", "WORKER_PORT").map { |port| "redis://127.0.0.1:#{port}" }
PATIENCE_S = 30
CLIENT = Redis.new(url: URLS[0])
CASES = {}
Redis.silence_deprecations = true

def test(name, &body) = CASES[name] = body

def same(got, wanted) = got == wanted || raise("#{got.inspect} is not #{wanted.inspect}")

def becomes(wanted)
  deadline = Time.now + PATIENCE_S
  sleep 0.02 until (found = yield) == wanted || Time.now > deadline
  same found, wanted
end

test "Sidekiq does each job once" do
  Note.perform_bulk((0...100).map { |number| ["once", number] })
  becomes([*0...100]) { CLIENT.lrange("once", 0, -1).map(&:to_i).sort }
end

test "Sidekiq does a scheduled job at its time" do
  Note.perform_in(3600, "scheduled", "late")
  Note.perform_in(0.5, "scheduled", "soon")
  becomes([["soon"], 1]) { [CLIENT.lrange("scheduled", 0, -1), Sidekiq::ScheduledSet.new.size] }
end

test "Sidekiq tries a job again, and keeps a dead one" do
  ThirdTime.perform_async("lucky")
  ThirdTime.set(retry: 1).perform_async("doomed")
  becomes([%w[3 2], [["doomed"]], 0]) { [CLIENT.mget("lucky", "doomed"), Sidekiq::DeadSet.new.map(&:args), Sidekiq::RetrySet.new.size] }
end

test "Sidekiq lists its workers" do
  becomes([2]) { Sidekiq::ProcessSet.new.map { |process| process["concurrency"] } }
end

test "the cache of Rails keeps values, and forgets by a pattern" do
  one, two = URLS.map { |url| ActiveSupport::Cache::RedisCacheStore.new(url:, read_timeout: PATIENCE_S, write_timeout: PATIENCE_S) }
  one.write_multi({"views/1" => [1], "views/2" => [2], "other" => [3]}, expires_in: 3600)
  same [two.fetch("views/1") { "computed" }, two.increment("visits", 5)], [[1], 5]
  two.delete_matched("views/*")
  same one.read_multi("views/1", "views/2", "other"), {"other" => [3]}
end

test "a session of Rack follows its cookie" do
  app = ->(request) { [200, {}, [(request["rack.session"]["visits"] = request["rack.session"]["visits"].to_i + 1).to_s]] }
  one, two = URLS.map { |url| Rack::MockRequest.new(Rack::Session::Redis.new(app, redis_server: url)) }
  cookie = one.get("/")["Set-Cookie"]
  same [two, one].map { |server| server.get("/", "HTTP_COOKIE" => cookie).body }, %w[2 3]
end

$stdout.sync = true
worker = spawn("sidekiq", "--require", "#{__dir__}/jobs.rb", "--concurrency", "2", %i[out err] => File::NULL)
at_exit { Process.kill("KILL", worker) }
puts "cases #{CASES.size}"
CASES.each do |name, body|
  body.call
  puts "ok #{name}"
rescue => error
  puts "not ok #{name}", error.full_message(highlight: false)
end
