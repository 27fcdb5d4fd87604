package main

import (
	"context"
	"net/http"
	"os"

	"github.com/boj/redistore"
	"github.com/gorilla/sessions"
	"github.com/rbcervilla/redisstore/v9"
)

const cookieName = "session"

type gorillaLibrary struct{ store sessions.Store }

func openGorilla(name, url string) library {
	if name == "gorilla-boj" {
		return gorillaLibrary{must(redistore.NewRediStoreWithPool(newPool(url), []byte("a secret")))}
	}
	return gorillaLibrary{must(redisstore.NewRedisStore(context.Background(), newClient(url)))}
}

// freshIDs makes the store generate a new ID if the cookie's session no longer exists.
func freshIDs(store sessions.Store, cookieName string, next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if session, err := store.Get(r, cookieName); err == nil && session.IsNew {
			session.ID = ""
		}
		next.ServeHTTP(w, r)
	})
}

func (l gorillaLibrary) session(r *http.Request) *sessions.Session {
	return must(l.store.Get(r, cookieName))
}

func (l gorillaLibrary) middleware(next http.Handler) http.Handler {
	if os.Getenv("FRESH_IDS") != "" {
		return freshIDs(l.store, cookieName, next)
	}
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		l.session(r)
		next.ServeHTTP(w, r)
	})
}

func (l gorillaLibrary) get(r *http.Request, name string) any {
	return l.session(r).Values[name]
}

func (l gorillaLibrary) put(w http.ResponseWriter, r *http.Request, values map[string]any) {
	session := l.session(r)
	for name, value := range values {
		session.Values[name] = value
	}
	check(session.Save(r, w))
}

func (l gorillaLibrary) login(w http.ResponseWriter, r *http.Request, values map[string]any) {
	l.put(w, r, values)
}

func (l gorillaLibrary) logout(w http.ResponseWriter, r *http.Request) {
	session := l.session(r)
	session.Options.MaxAge = -1
	check(session.Save(r, w))
}
