apiVersion: v2
name: gitea
description: Gitea with PostgreSQL, a cache and a nightly job
version: 1.0.0
