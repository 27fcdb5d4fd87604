// Logs a user in and out over gRPC. See docs/guides/grpc.md.
package main

//go:generate go build -o bin/ tool
//go:generate protoc -I ../../proto --plugin=bin/protoc-gen-go --plugin=bin/protoc-gen-go-grpc --go_out=. --go-grpc_out=. sojourn/session/v1/session.proto

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"log"
	"os"
	"path/filepath"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/status"

	pb "example/sojourn/session/v1"
)

const namespace = "shop"

func connect(address, directory string) (*grpc.ClientConn, error) {
	certificate, err := tls.LoadX509KeyPair(filepath.Join(directory, "client.pem"), filepath.Join(directory, "client.key"))
	if err != nil {
		return nil, err
	}
	ca, err := os.ReadFile(filepath.Join(directory, "ca.pem"))
	if err != nil {
		return nil, err
	}
	config := &tls.Config{Certificates: []tls.Certificate{certificate}, RootCAs: x509.NewCertPool()}
	if !config.RootCAs.AppendCertsFromPEM(ca) {
		return nil, errors.New("ca.pem contains no certificate")
	}
	return grpc.NewClient(address, grpc.WithTransportCredentials(credentials.NewTLS(config)))
}

func run(address, directory string) error {
	conn, err := connect(address, directory)
	if err != nil {
		return err
	}
	defer conn.Close()
	sessions := pb.NewSessionServiceClient(conn)
	ctx, cancel := context.WithTimeout(context.Background(), 30*time.Second)
	defer cancel()

	created, err := sessions.Create(ctx, &pb.CreateRequest{Namespace: namespace, Changes: &pb.Changes{
		SetAuth:       &pb.AuthBlock{Principal: "ada", Level: 1},
		SetAttributes: map[string]*pb.Value{"cart": {Kind: &pb.Value_Text{Text: "2 apples"}}},
	}})
	if err != nil {
		return err
	}

	// Touch extends the idle timeout. With the causal token, a node in any region sees the write.
	options := &pb.ReadOptions{Touch: true, CausalToken: created.CausalToken}
	request := &pb.GetRequest{Namespace: namespace, SessionId: created.SessionId, Options: options}
	read, err := sessions.Get(ctx, request)
	if err != nil {
		return err
	}
	fmt.Println(read.Session.GetAuth().GetPrincipal(), "has", read.Session.Attributes["cart"].GetText())

	revoked, err := sessions.Revoke(ctx, &pb.RevokeRequest{Namespace: namespace, SessionId: created.SessionId, Reason: "logout"})
	if err != nil {
		return err
	}
	options.CausalToken = revoked.CausalToken
	if _, err := sessions.Get(ctx, request); status.Code(err) != codes.FailedPrecondition {
		return fmt.Errorf("expected a revoked session, got %v", err)
	}
	fmt.Println("logged out")
	return nil
}

func main() {
	if len(os.Args) != 3 {
		log.Fatal("expected the arguments ADDRESS CERTIFICATE_DIRECTORY")
	}
	if err := run(os.Args[1], os.Args[2]); err != nil {
		log.Fatal(err)
	}
}
