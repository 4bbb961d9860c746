# An example project for `fairlead deploy`. The hostname is for the lab, which has no certificates.
# On your own servers, add `--host shop.example.com=web:80`, which replaces `x-ports`.
name: shop
services:
  web:
    build: .
    deploy: {replicas: 2}
    x-ports: ["shop.example.internal:80/http"]
