#!/bin/sh
# The image's entry point, and by links its `redis-server`, `valkey-server`, `valkey-cli` and `memcached`.
# A command such as `sh -c "redis-server ..."` runs as in Redis' image. Any other words are those of pbcache.
name=${0##*/}
case $name in
    valkey-cli)
        [ -z "${VALKEYCLI_AUTH:-}" ] || export REDISCLI_AUTH="$VALKEYCLI_AUTH"
        exec redis-cli "$@" ;;
    redis-server | valkey-server | memcached) exec pbcache "$name" "$@" ;;
esac
case ${1##*/} in
    sh | bash | env | redis-cli | valkey-cli | docker-entrypoint.sh) exec "$@" ;;
    *) exec pbcache "$@" ;;
esac
