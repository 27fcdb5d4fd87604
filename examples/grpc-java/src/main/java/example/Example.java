package example;

import io.grpc.Grpc;
import io.grpc.Status;
import io.grpc.StatusRuntimeException;
import io.grpc.TlsChannelCredentials;
import java.io.File;
import java.io.IOException;
import java.util.concurrent.TimeUnit;
import sojourn.session.v1.SessionOuterClass.AuthBlock;
import sojourn.session.v1.SessionOuterClass.Changes;
import sojourn.session.v1.SessionOuterClass.CreateRequest;
import sojourn.session.v1.SessionOuterClass.GetRequest;
import sojourn.session.v1.SessionOuterClass.ReadOptions;
import sojourn.session.v1.SessionOuterClass.RevokeRequest;
import sojourn.session.v1.SessionOuterClass.Value;
import sojourn.session.v1.SessionServiceGrpc;

/** Logs a user in and out over gRPC. See docs/guides/grpc.md. */
public final class Example {
  private static final String NAMESPACE = "shop";

  /** Takes a node's address and the directory of the client's certificates. */
  public static void main(String[] args) throws IOException, InterruptedException {
    if (args.length != 2) {
      throw new IllegalArgumentException("expected the arguments ADDRESS CERTIFICATE_DIRECTORY");
    }
    var credentials = TlsChannelCredentials.newBuilder()
        .trustManager(new File(args[1], "ca.pem"))
        .keyManager(new File(args[1], "client.pem"), new File(args[1], "client.key"))
        .build();
    var channel = Grpc.newChannelBuilder(args[0], credentials).build();
    try {
      run(SessionServiceGrpc.newBlockingStub(channel).withDeadlineAfter(30, TimeUnit.SECONDS));
    } finally {
      channel.shutdownNow().awaitTermination(5, TimeUnit.SECONDS);
    }
  }

  private static void run(SessionServiceGrpc.SessionServiceBlockingStub sessions) {
    var login = Changes.newBuilder()
        .setSetAuth(AuthBlock.newBuilder().setPrincipal("ada").setLevel(1))
        .putSetAttributes("cart", Value.newBuilder().setText("2 apples").build());
    var created = sessions.create(
        CreateRequest.newBuilder().setNamespace(NAMESPACE).setChanges(login).build());

    // Touch extends the idle timeout. With the causal token, a node in any region sees the write.
    var options = ReadOptions.newBuilder().setTouch(true).setCausalToken(created.getCausalToken());
    var get = GetRequest.newBuilder().setNamespace(NAMESPACE).setSessionId(created.getSessionId());
    var session = sessions.get(get.setOptions(options).build()).getSession();
    var cart = session.getAttributesOrThrow("cart").getText();
    System.out.println(session.getAuth().getPrincipal() + " has " + cart);

    var revoked = sessions.revoke(RevokeRequest.newBuilder()
        .setNamespace(NAMESPACE).setSessionId(created.getSessionId()).setReason("logout").build());
    try {
      sessions.get(get.setOptions(options.setCausalToken(revoked.getCausalToken())).build());
      throw new IllegalStateException("expected a revoked session");
    } catch (StatusRuntimeException error) {
      if (error.getStatus().getCode() != Status.Code.FAILED_PRECONDITION) {
        throw error;
      }
      System.out.println("logged out");
    }
  }
}
