package main

import (
	"bufio"
	"fmt"
	"math/rand/v2"
	"net"
	"strconv"
	"strings"
)

func redisClients(target Target) func(int) client {
	padding := strings.Repeat("x", target.ValueBytes)
	encode := func(r request) []byte {
		key := "sess:" + r.session
		words := []string{"GET", key}
		user := fmt.Sprintf(`"user":"%s"`, r.session)
		switch r.operation {
		case "logout":
			words[0] = "DEL"
		case "refresh":
			words = []string{"EXPIRE", key, strconv.Itoa(lifetimeSeconds(r))}
		case "anonymous":
			user = ""
			fallthrough
		case "login", "update":
			value := fmt.Sprintf(`{"cookie":{},"passport":{%s},"cart":"%d%s"}`, user, rand.Uint32(), padding)
			words = []string{"SET", key, value, "EX", strconv.Itoa(lifetimeSeconds(r))}
		}
		command := fmt.Appendf(nil, "*%d\r\n", len(words))
		for _, word := range words {
			command = fmt.Appendf(command, "$%d\r\n%s\r\n", len(word), word)
		}
		return command
	}
	if !target.Pipelined {
		return pooled(target, encode, readReply)
	}
	return shared(target, func(address string) client {
		connection, err := net.Dial("tcp", address)
		check(err)
		sent := make(chan queuedRequest, pipelinedRequestsMax)
		go func() {
			reader := bufio.NewReader(connection)
			for queued := range sent {
				queued.done(readReply(reader, queued.request))
			}
		}()
		return pipelined(func(batch []queuedRequest) {
			var commands []byte
			for _, queued := range batch {
				commands = append(commands, encode(queued.request)...)
				sent <- queued
			}
			// The reader reports a closed connection.
			_, _ = connection.Write(commands)
		})
	})
}

func readReply(reader *bufio.Reader, r request) (string, error) {
	line, err := reader.ReadString('\n')
	line = strings.TrimSpace(line)
	switch {
	case err != nil:
	case line[0] == '-':
		err = rejection(strings.Trim(line[strings.LastIndex(line, " ")+1:], "()"))
	case line == "$-1" && r.operation != "unknown":
		err = rejection("SESSION_NOT_FOUND")
	case line[0] == '$' && line != "$-1":
		length, _ := strconv.Atoi(line[1:])
		_, err = reader.Discard(length + 2)
	}
	return r.session, err
}
