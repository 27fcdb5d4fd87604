// Compiled against the installed package, to check that its declarations resolve and constrain arguments.

import type { SessionStore } from "@fastify/session";
import express from "express";
import { MemoryStore } from "express-session";
import { type Session, Sojourn } from "sojourn-client";
import { sojournSession } from "sojourn-client/express";
import { SojournStore } from "sojourn-client/fastify";

const client = new Sojourn();
const session: Session = await client.login("ada", { set: { theme: "dark" } });
// @ts-expect-error: This consistency level is for writes only.
await client.get(session.id, { consistency: "each-quorum" });

express().use(sojournSession({ client, secret: "secret", cookie: { maxAge: 60_000 } }));
// @ts-expect-error: `resave` is not supported.
sojournSession({ secret: "secret", resave: true });
sojournSession({ secret: "secret", previous: { store: new MemoryStore(), switchAt: new Date() } });

export const store: SessionStore = new SojournStore({ client });
