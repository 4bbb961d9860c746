apiVersion: apiserver.config.k8s.io/v1
kind: EncryptionConfiguration
resources:
  - resources:
      - secrets
    providers:
      - secretbox:
          keys:
            - name: "7693873d50ab8285"
              secret: "ymF2Dkkk4Px5pQY3L3lTlMCkNV9Jdn9nZKq17m9fvJM="
      - identity: {}
