// The ways in which an HTTP exchange fails. Their messages never quote a request or a response.

export class TimeoutError extends Error {}

/** The response is not valid HTTP/1.1, or exceeds a limit. */
export class ProtocolError extends Error {}

/** The response echoes the ID of another request. */
export class MisdeliveryError extends ProtocolError {}

export function connectionError(code: string): NodeJS.ErrnoException {
  return Object.assign(new Error(`the connection failed: ${code}`), { code });
}

export function fromUndici(error: NodeJS.ErrnoException): NodeJS.ErrnoException {
  if (error.name === "HTTPParserError") return new ProtocolError("a response that is not HTTP/1.1");
  switch (error.code) {
    case "UND_ERR_HEADERS_OVERFLOW":
    case "UND_ERR_RES_EXCEEDED_MAX_SIZE":
      return new ProtocolError("an oversized response");
    case "UND_ERR_RES_CONTENT_LENGTH_MISMATCH":
      return new ProtocolError("a response with the wrong length");
    case "UND_ERR_SOCKET":
      return connectionError("ECONNRESET");
    default:
      return error;
  }
}

export function isReset({ code }: NodeJS.ErrnoException): boolean {
  return code === "ECONNRESET" || code === "EPIPE";
}
