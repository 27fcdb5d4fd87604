// Calls a node through the client that oapi-codegen produces.
package main

import (
	"context"
	"fmt"
	"net/http"
	"os"

	"shop/api"
)

func must[T any](value T, err error) T {
	if err != nil {
		panic(err)
	}
	return value
}

func authorize(_ context.Context, request *http.Request) error {
	request.Header.Set("Authorization", "Bearer "+os.Getenv("SOJOURN_API_KEY"))
	return nil
}

func main() {
	client := must(api.NewClientWithResponses(os.Getenv("SOJOURN_URL"), api.WithRequestEditorFn(authorize)))
	ctx := context.Background()

	changes := &api.SojournSessionV1Changes{
		SetAuth:     &api.SojournSessionV1AuthBlock{Principal: new("ada"), Level: new(int64(1))},
		AddCounters: &map[string]string{"balance": "-9007199254740993"},
	}
	create := api.SojournSessionV1CreateRequest{Namespace: "shop", IdleTimeoutMs: new("600000"), Changes: changes}
	created := must(client.SessionServiceCreateWithResponse(ctx, nil, create)).JSON200
	fmt.Println(*created.Session.Auth.Principal, created.Session.Counters["balance"], created.Session.IdleTimeoutMs)

	revoke := api.SojournSessionV1RevokeRequest{Namespace: "shop", SessionId: created.SessionId, Reason: "logout"}
	must(client.SessionServiceRevokeWithResponse(ctx, nil, revoke))
	get := api.SojournSessionV1GetRequest{Namespace: "shop", SessionId: created.SessionId}
	fmt.Println(must(client.SessionServiceGetWithResponse(ctx, nil, get)).JSONDefault.Reason)
}
