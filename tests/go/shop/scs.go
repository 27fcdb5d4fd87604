package main

import (
	"net/http"

	"github.com/alexedwards/scs/goredisstore"
	"github.com/alexedwards/scs/redisstore"
	"github.com/alexedwards/scs/v2"
)

type scsLibrary struct{ manager *scs.SessionManager }

func openSCS(name, url string) library {
	manager := scs.New()
	if name == "scs-redisstore" {
		manager.Store = redisstore.New(newPool(url))
	} else {
		manager.Store = goredisstore.New(newClient(url))
	}
	return scsLibrary{manager}
}

func (l scsLibrary) middleware(next http.Handler) http.Handler {
	return l.manager.LoadAndSave(next)
}

func (l scsLibrary) get(r *http.Request, name string) any {
	return l.manager.Get(r.Context(), name)
}

func (l scsLibrary) put(_ http.ResponseWriter, r *http.Request, values map[string]any) {
	for name, value := range values {
		l.manager.Put(r.Context(), name, value)
	}
}

func (l scsLibrary) login(w http.ResponseWriter, r *http.Request, values map[string]any) {
	check(l.manager.RenewToken(r.Context()))
	l.put(w, r, values)
}

func (l scsLibrary) logout(_ http.ResponseWriter, r *http.Request) {
	check(l.manager.Destroy(r.Context()))
}
