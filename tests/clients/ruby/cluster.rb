# The part of redis-rb in `cluster_clients.py`: cluster.rb CLIENT KEYS
require "redis"

name, count = ARGV
cluster = Redis.new(cluster: ["redis://127.0.0.1:#{ENV["APP_PORT"]}"], timeout: 30)
count.to_i.times do |number|
  key = "#{name}:#{number}"
  cluster.set(key, number)
  puts "#{cluster.get(key)}/#{cluster.eval("return redis.call('incr', KEYS[1])", [key])}"
end
