/** Returns the part before `~`, which all IDs of a session share. */
export function withoutRotation(sessionId: string): string {
  const end = sessionId.indexOf("~");
  return end < 0 ? sessionId : sessionId.slice(0, end);
}
