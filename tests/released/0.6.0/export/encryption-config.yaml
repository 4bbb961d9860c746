apiVersion: apiserver.config.k8s.io/v1
kind: EncryptionConfiguration
resources:
  - resources:
      - secrets
    providers:
      - secretbox:
          keys:
            - name: "991a1dde37f4d5c8"
              secret: "jEEVfaUnrrLIEeuIQv1S4iTxRM+meJi4cUBl92MOyV8="
      - identity: {}
