// Shop is a web application on scs or gorilla sessions. It reads PORT, REDIS_URL, STORE and FRESH_IDS.
package main

import (
	"encoding/gob"
	"fmt"
	"log"
	"net/http"
	"os"
	"strconv"
	"strings"
	"time"

	"github.com/google/uuid"
)

// library is what the pages need from a session library.
type library interface {
	// middleware loads the session before a page runs.
	middleware(next http.Handler) http.Handler
	get(r *http.Request, name string) any
	put(w http.ResponseWriter, r *http.Request, values map[string]any)
	login(w http.ResponseWriter, r *http.Request, values map[string]any)
	logout(w http.ResponseWriter, r *http.Request)
}

// cart makes gob define types in the middle of the session, at several depths.
type cart struct {
	Updated time.Time
	Prices  [2]float64
	Form    any
	Next    *cart
}

func check(err error) {
	if err != nil {
		panic(err)
	}
}

func must[T any](value T, err error) T {
	check(err)
	return value
}

// parseUserID returns the ID as the type that an application would use for it.
func parseUserID(text string) any {
	if number, err := strconv.Atoi(text); err == nil {
		return number
	}
	if id, err := uuid.Parse(text); err == nil {
		return id
	}
	return text
}

func pages(store library) http.Handler {
	mux := http.NewServeMux()
	mux.HandleFunc("/login", func(w http.ResponseWriter, r *http.Request) {
		// A nested field with the same name must not count as the user.
		form := map[string]any{"userID": "decoy", "tags": []string{"a"}, "none": nil, "agreed": true}
		store.login(w, r, map[string]any{
			"userID": parseUserID(r.FormValue("user")),
			"cart":   cart{Updated: time.Now(), Prices: [2]float64{1.5}, Next: &cart{Form: form}},
		})
	})
	mux.HandleFunc("/me", func(w http.ResponseWriter, r *http.Request) {
		user := store.get(r, "userID")
		if user == nil {
			user = "nobody"
		}
		fmt.Fprint(w, user)
	})
	mux.HandleFunc("/visit", func(w http.ResponseWriter, r *http.Request) {
		visits, _ := store.get(r, "visits").(int)
		store.put(w, r, map[string]any{"visits": visits + 1})
		fmt.Fprint(w, visits+1)
	})
	mux.HandleFunc("/logout", store.logout)

	// The first /step returns once /slow has loaded its session, and the second lets it save.
	steps := make(chan struct{})
	mux.HandleFunc("/step", func(http.ResponseWriter, *http.Request) { steps <- struct{}{} })
	mux.HandleFunc("/slow", func(w http.ResponseWriter, r *http.Request) {
		<-steps
		<-steps
		store.put(w, r, map[string]any{"slow": true})
	})
	return store.middleware(mux)
}

func main() {
	gob.Register(cart{})
	gob.Register(map[string]any{})
	gob.Register(uuid.UUID{})
	name := os.Getenv("STORE")
	open := openGorilla
	if strings.HasPrefix(name, "scs-") {
		open = openSCS
	}
	log.Fatal(http.ListenAndServe("127.0.0.1:"+os.Getenv("PORT"), pages(open(name, os.Getenv("REDIS_URL")))))
}
