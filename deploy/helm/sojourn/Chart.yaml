apiVersion: v2
name: sojourn
description: One region of Sojourn, an active-active, multi-region session store
type: application
# Both versions are the workspace version in Cargo.toml.
version: 0.1.1
appVersion: 0.1.1
kubeVersion: ">=1.28.0-0"
keywords: [session, redis, multi-region]
