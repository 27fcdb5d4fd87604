package main

import (
	"time"

	redigo "github.com/gomodule/redigo/redis"
	"github.com/redis/go-redis/v9"
)

func newPool(url string) *redigo.Pool {
	pool := &redigo.Pool{
		MaxIdle: 10,
		Dial: func() (redigo.Conn, error) {
			return redigo.DialURL(url, redigo.DialReadTimeout(3*time.Second))
		},
		// Replaces the connections to a node that has stopped.
		TestOnBorrow: func(conn redigo.Conn, _ time.Time) error {
			_, err := conn.Do("PING")
			return err
		},
	}
	return pool
}

func newClient(url string) *redis.Client {
	return redis.NewClient(must(redis.ParseURL(url)))
}
