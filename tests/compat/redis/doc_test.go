// Package redis contains black-box tests of the Redis protocol endpoint: differential tests against
// redis-server, and compatibility tests with common clients.
//
// They require redis-server 7, redis-cli, redis-benchmark, phpredis and Debian's Illuminate
// packages. A missing dependency skips the test locally and fails it in CI.
package redis
