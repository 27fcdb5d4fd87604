// Calls a node through the client that OpenAPI Generator produces.
package main

import (
	"context"
	"fmt"
	"net/http"
	"os"

	"shop/api"
)

func must[T any](value T, _ *http.Response, err error) T {
	if err != nil {
		panic(err)
	}
	return value
}

func main() {
	config := api.NewConfiguration()
	config.Servers = api.ServerConfigurations{{URL: os.Getenv("SOJOURN_URL")}}
	client := api.NewAPIClient(config).SessionServiceAPI
	ctx := context.WithValue(context.Background(), api.ContextAccessToken, os.Getenv("SOJOURN_API_KEY"))

	changes := api.NewSojournSessionV1Changes()
	changes.SetSetAuth(api.SojournSessionV1AuthBlock{Principal: new("ada"), Level: new(int64(1))})
	changes.SetAddCounters(map[string]string{"balance": "-9007199254740993"})
	create := api.SojournSessionV1CreateRequest{Namespace: "shop", IdleTimeoutMs: new("600000"), Changes: changes}
	created := must(client.SessionServiceCreate(ctx).SojournSessionV1CreateRequest(create).Execute())
	fmt.Println(*created.Session.Auth.Principal, created.Session.Counters["balance"], created.Session.IdleTimeoutMs)

	revoke := api.SojournSessionV1RevokeRequest{Namespace: "shop", SessionId: created.SessionId, Reason: "logout"}
	must(client.SessionServiceRevoke(ctx).SojournSessionV1RevokeRequest(revoke).Execute())
	get := api.SojournSessionV1GetRequest{Namespace: "shop", SessionId: created.SessionId}
	_, _, err := client.SessionServiceGet(ctx).SojournSessionV1GetRequest(get).Execute()
	fmt.Println(err.(*api.GenericOpenAPIError).Model().(api.Error).Reason)
}
