- context: context.json
  method: PeopleService/ListPeople
  request: {}
  response:
    people:
    - name: people/admin
      role: admin
      state: active
      expireTime: '2028-01-15T08:00:00Z'
    - name: people/alice@blog.released
      role: tenant-admin
      clusters:
      - released/blog
      state: active
      inviter: anna
      expireTime: '2027-02-14T08:00:46Z'
    - name: people/anna
      role: admin
      state: active
      expireTime: '2027-02-14T08:00:00Z'
    - name: people/bob
      role: viewer
      state: invited
      inviter: anna
      expireTime: '2027-01-16T08:00:46.496864Z'
    - name: people/ci
      role: planner
      clusters:
      - released
      state: active
      inviter: admin
      expireTime: '2027-02-04T08:00:46Z'
      isCredential: true
      creators:
      - admin
    - name: people/dave@blog.released
      role: tenant-developer
      clusters:
      - released/blog
      state: active
      inviter: alice@blog.released
      expireTime: '2027-02-14T08:00:46Z'
    - name: people/deploy@blog.released
      role: tenant-developer
      clusters:
      - released/blog
      state: active
      inviter: alice@blog.released
      expireTime: '2027-02-04T08:00:46Z'
      isCredential: true
      creators:
      - alice@blog.released
    - name: people/former-ci@blog.released
      role: tenant-developer
      clusters:
      - released/blog
      state: revoked
      inviter: former@blog.released
      revokeTime: '2027-01-15T08:00:46.720099Z'
    - name: people/former@blog.released
      role: tenant-admin
      clusters:
      - released/blog
      state: revoked
      inviter: alice@blog.released
      revokeTime: '2027-01-15T08:00:46.720099Z'
    - name: people/ivan@blog.released
      role: tenant-developer
      clusters:
      - released/blog
      state: invited
      inviter: alice@blog.released
      expireTime: '2027-01-16T08:00:46.628659Z'
    - name: people/lasting@blog.released
      role: tenant-developer
      clusters:
      - released/blog
      state: active
      expireTime: '2036-12-23T08:00:00Z'
    - name: people/rita@wiki.released
      role: tenant-read-only
      clusters:
      - released/wiki
      state: active
      inviter: anna
      expireTime: '2027-02-14T08:00:46Z'
- context: context.json
  method: TenantService/GetTenantUsage
  request:
    month: 2027-01
    include_days: true
  response:
    month: 2027-01
    usages:
    - tenant: blog
      cluster: clusters/released
      total:
        startTime: '2027-01-14T23:57:00Z'
        requestedCoveredSeconds: 480.0
        usedCoveredSeconds: 480.0
        storageCoveredSeconds: 480.0
        cpuRequestedHours: 0.2
        cpuUsedHours: 0.04
        memoryRequestedGibHours: 0.26666666666666666
        memoryUsedGibHours: 0.06666666666666667
        storageRequestedGibHours: 1.3333333333333333
        storageUsedGibHours: 0.4
      days:
      - startTime: '2027-01-14T23:57:00Z'
        requestedCoveredSeconds: 180.0
        usedCoveredSeconds: 180.0
        storageCoveredSeconds: 180.0
        cpuRequestedHours: 0.075
        cpuUsedHours: 0.015
        memoryRequestedGibHours: 0.1
        memoryUsedGibHours: 0.025
        storageRequestedGibHours: 0.5
        storageUsedGibHours: 0.15
      - startTime: '2027-01-15T00:00:00Z'
        requestedCoveredSeconds: 300.0
        usedCoveredSeconds: 300.0
        storageCoveredSeconds: 300.0
        cpuRequestedHours: 0.125
        cpuUsedHours: 0.025
        memoryRequestedGibHours: 0.16666666666666666
        memoryUsedGibHours: 0.041666666666666664
        storageRequestedGibHours: 0.8333333333333334
        storageUsedGibHours: 0.25
    - tenant: wiki
      cluster: clusters/released
      deleted: true
      total:
        startTime: '2027-01-13T00:00:00Z'
        requestedCoveredSeconds: 120.0
        usedCoveredSeconds: 120.0
        storageCoveredSeconds: 120.0
        cpuRequestedHours: 0.03333333333333333
        cpuUsedHours: 0.016666666666666666
        memoryRequestedGibHours: 0.03333333333333333
        memoryUsedGibHours: 0.016666666666666666
        storageRequestedGibHours: 0.06666666666666667
        storageUsedGibHours: 0.008333333333333333
      days:
      - startTime: '2027-01-13T00:00:00Z'
        requestedCoveredSeconds: 120.0
        usedCoveredSeconds: 120.0
        storageCoveredSeconds: 120.0
        cpuRequestedHours: 0.03333333333333333
        cpuUsedHours: 0.016666666666666666
        memoryRequestedGibHours: 0.03333333333333333
        memoryUsedGibHours: 0.016666666666666666
        storageRequestedGibHours: 0.06666666666666667
        storageUsedGibHours: 0.008333333333333333
    - tenant: wiki
      cluster: clusters/released
      total:
        startTime: '2027-01-14T23:57:00Z'
        requestedCoveredSeconds: 480.0
        usedCoveredSeconds: 480.0
        storageCoveredSeconds: 480.0
        cpuRequestedHours: 0.26666666666666666
        cpuUsedHours: 0.13333333333333333
        memoryRequestedGibHours: 0.13333333333333333
        memoryUsedGibHours: 0.03333333333333333
        storageRequestedGibHours: 0.6666666666666666
        storageUsedGibHours: 0.4
      days:
      - startTime: '2027-01-14T23:57:00Z'
        requestedCoveredSeconds: 180.0
        usedCoveredSeconds: 180.0
        storageCoveredSeconds: 180.0
        cpuRequestedHours: 0.1
        cpuUsedHours: 0.05
        memoryRequestedGibHours: 0.05
        memoryUsedGibHours: 0.0125
        storageRequestedGibHours: 0.25
        storageUsedGibHours: 0.15
      - startTime: '2027-01-15T00:00:00Z'
        requestedCoveredSeconds: 300.0
        usedCoveredSeconds: 300.0
        storageCoveredSeconds: 300.0
        cpuRequestedHours: 0.16666666666666666
        cpuUsedHours: 0.08333333333333333
        memoryRequestedGibHours: 0.08333333333333333
        memoryUsedGibHours: 0.020833333333333332
        storageRequestedGibHours: 0.4166666666666667
        storageUsedGibHours: 0.25
- context: context.json
  method: NotificationService/GetNotificationSettings
  request: {}
  response:
    destinations:
    - name: hook
      service: json
    - name: phone
      service: ntfy
      failure: The service did not respond in time.
      failureTime: '2027-01-15T08:02:47.141033Z'
    - name: heartbeat
      service: https
      heartbeat: true
    - name: team
      service: json
      tenant: released/blog
    silences:
    - id: 8e0fb195
      code: controller-unreachable
      cluster: released
      node: lab-1
      expireTime: '2027-02-14T08:00:46.825125Z'
      creator: anna
    patchCheckEnabled: true
    supportsTenants: true
- context: context.json
  method: DnsService/GetDnsFailover
  request:
    name: clusters/released
  response:
    failover:
      cluster: released
      provider: cloudflare
      records:
      - name: example.com
        ttlSeconds: 60
        addresses:
        - 203.0.113.1
        - 203.0.113.2
      servers:
      - node: lab-1
        addresses:
        - 203.0.113.1
        state: serving
      - node: lab-2
        addresses:
        - 203.0.113.2
        state: serving
      keeper: lab-1
      applied: true
      warnings:
      - 'DNS failover stops if the only control plane node fails. Set `controlPlane.count: 3` in the spec.'
- context: users/alice.json
  method: PeopleService/ListPeople
  request: {}
  response:
    people:
    - name: people/alice@blog.released
      role: tenant-admin
      clusters:
      - released/blog
      state: active
      expireTime: '2027-02-14T08:00:46Z'
    - name: people/dave@blog.released
      role: tenant-developer
      clusters:
      - released/blog
      state: active
      inviter: alice@blog.released
      expireTime: '2027-02-14T08:00:46Z'
    - name: people/deploy@blog.released
      role: tenant-developer
      clusters:
      - released/blog
      state: active
      inviter: alice@blog.released
      expireTime: '2027-02-04T08:00:46Z'
      isCredential: true
      creators:
      - alice@blog.released
    - name: people/former-ci@blog.released
      role: tenant-developer
      clusters:
      - released/blog
      state: revoked
      inviter: former@blog.released
      revokeTime: '2027-01-15T08:00:46.720099Z'
    - name: people/former@blog.released
      role: tenant-admin
      clusters:
      - released/blog
      state: revoked
      inviter: alice@blog.released
      revokeTime: '2027-01-15T08:00:46.720099Z'
    - name: people/ivan@blog.released
      role: tenant-developer
      clusters:
      - released/blog
      state: invited
      inviter: alice@blog.released
      expireTime: '2027-01-16T08:00:46.628659Z'
    - name: people/lasting@blog.released
      role: tenant-developer
      clusters:
      - released/blog
      state: active
      expireTime: '2036-12-23T08:00:00Z'
- context: users/alice.json
  method: TenantService/GetTenantUsage
  request:
    month: 2027-01
    include_days: true
  response:
    month: 2027-01
    usages:
    - tenant: blog
      cluster: clusters/released
      total:
        startTime: '2027-01-14T23:57:00Z'
        requestedCoveredSeconds: 480.0
        usedCoveredSeconds: 480.0
        storageCoveredSeconds: 480.0
        cpuRequestedHours: 0.2
        cpuUsedHours: 0.04
        memoryRequestedGibHours: 0.26666666666666666
        memoryUsedGibHours: 0.06666666666666667
        storageRequestedGibHours: 1.3333333333333333
        storageUsedGibHours: 0.4
      days:
      - startTime: '2027-01-14T23:57:00Z'
        requestedCoveredSeconds: 180.0
        usedCoveredSeconds: 180.0
        storageCoveredSeconds: 180.0
        cpuRequestedHours: 0.075
        cpuUsedHours: 0.015
        memoryRequestedGibHours: 0.1
        memoryUsedGibHours: 0.025
        storageRequestedGibHours: 0.5
        storageUsedGibHours: 0.15
      - startTime: '2027-01-15T00:00:00Z'
        requestedCoveredSeconds: 300.0
        usedCoveredSeconds: 300.0
        storageCoveredSeconds: 300.0
        cpuRequestedHours: 0.125
        cpuUsedHours: 0.025
        memoryRequestedGibHours: 0.16666666666666666
        memoryUsedGibHours: 0.041666666666666664
        storageRequestedGibHours: 0.8333333333333334
        storageUsedGibHours: 0.25
- context: users/ci.json
  method: PeopleService/ListPeople
  request: {}
  response:
    error: PERMISSION_DENIED
    reason: ROLE_TOO_LOW
- context: users/ci.json
  method: TenantService/GetTenantUsage
  request:
    month: 2027-01
    include_days: true
  response:
    month: 2027-01
    usages:
    - tenant: blog
      cluster: clusters/released
      total:
        startTime: '2027-01-14T23:57:00Z'
        requestedCoveredSeconds: 480.0
        usedCoveredSeconds: 480.0
        storageCoveredSeconds: 480.0
        cpuRequestedHours: 0.2
        cpuUsedHours: 0.04
        memoryRequestedGibHours: 0.26666666666666666
        memoryUsedGibHours: 0.06666666666666667
        storageRequestedGibHours: 1.3333333333333333
        storageUsedGibHours: 0.4
      days:
      - startTime: '2027-01-14T23:57:00Z'
        requestedCoveredSeconds: 180.0
        usedCoveredSeconds: 180.0
        storageCoveredSeconds: 180.0
        cpuRequestedHours: 0.075
        cpuUsedHours: 0.015
        memoryRequestedGibHours: 0.1
        memoryUsedGibHours: 0.025
        storageRequestedGibHours: 0.5
        storageUsedGibHours: 0.15
      - startTime: '2027-01-15T00:00:00Z'
        requestedCoveredSeconds: 300.0
        usedCoveredSeconds: 300.0
        storageCoveredSeconds: 300.0
        cpuRequestedHours: 0.125
        cpuUsedHours: 0.025
        memoryRequestedGibHours: 0.16666666666666666
        memoryUsedGibHours: 0.041666666666666664
        storageRequestedGibHours: 0.8333333333333334
        storageUsedGibHours: 0.25
    - tenant: wiki
      cluster: clusters/released
      deleted: true
      total:
        startTime: '2027-01-13T00:00:00Z'
        requestedCoveredSeconds: 120.0
        usedCoveredSeconds: 120.0
        storageCoveredSeconds: 120.0
        cpuRequestedHours: 0.03333333333333333
        cpuUsedHours: 0.016666666666666666
        memoryRequestedGibHours: 0.03333333333333333
        memoryUsedGibHours: 0.016666666666666666
        storageRequestedGibHours: 0.06666666666666667
        storageUsedGibHours: 0.008333333333333333
      days:
      - startTime: '2027-01-13T00:00:00Z'
        requestedCoveredSeconds: 120.0
        usedCoveredSeconds: 120.0
        storageCoveredSeconds: 120.0
        cpuRequestedHours: 0.03333333333333333
        cpuUsedHours: 0.016666666666666666
        memoryRequestedGibHours: 0.03333333333333333
        memoryUsedGibHours: 0.016666666666666666
        storageRequestedGibHours: 0.06666666666666667
        storageUsedGibHours: 0.008333333333333333
    - tenant: wiki
      cluster: clusters/released
      total:
        startTime: '2027-01-14T23:57:00Z'
        requestedCoveredSeconds: 480.0
        usedCoveredSeconds: 480.0
        storageCoveredSeconds: 480.0
        cpuRequestedHours: 0.26666666666666666
        cpuUsedHours: 0.13333333333333333
        memoryRequestedGibHours: 0.13333333333333333
        memoryUsedGibHours: 0.03333333333333333
        storageRequestedGibHours: 0.6666666666666666
        storageUsedGibHours: 0.4
      days:
      - startTime: '2027-01-14T23:57:00Z'
        requestedCoveredSeconds: 180.0
        usedCoveredSeconds: 180.0
        storageCoveredSeconds: 180.0
        cpuRequestedHours: 0.1
        cpuUsedHours: 0.05
        memoryRequestedGibHours: 0.05
        memoryUsedGibHours: 0.0125
        storageRequestedGibHours: 0.25
        storageUsedGibHours: 0.15
      - startTime: '2027-01-15T00:00:00Z'
        requestedCoveredSeconds: 300.0
        usedCoveredSeconds: 300.0
        storageCoveredSeconds: 300.0
        cpuRequestedHours: 0.16666666666666666
        cpuUsedHours: 0.08333333333333333
        memoryRequestedGibHours: 0.08333333333333333
        memoryUsedGibHours: 0.020833333333333332
        storageRequestedGibHours: 0.4166666666666667
        storageUsedGibHours: 0.25
- context: users/dave.json
  method: PeopleService/ListPeople
  request: {}
  response:
    error: PERMISSION_DENIED
    reason: ROLE_TOO_LOW
- context: users/dave.json
  method: TenantService/GetTenantUsage
  request:
    month: 2027-01
    include_days: true
  response:
    month: 2027-01
    usages:
    - tenant: blog
      cluster: clusters/released
      total:
        startTime: '2027-01-14T23:57:00Z'
        requestedCoveredSeconds: 480.0
        usedCoveredSeconds: 480.0
        storageCoveredSeconds: 480.0
        cpuRequestedHours: 0.2
        cpuUsedHours: 0.04
        memoryRequestedGibHours: 0.26666666666666666
        memoryUsedGibHours: 0.06666666666666667
        storageRequestedGibHours: 1.3333333333333333
        storageUsedGibHours: 0.4
      days:
      - startTime: '2027-01-14T23:57:00Z'
        requestedCoveredSeconds: 180.0
        usedCoveredSeconds: 180.0
        storageCoveredSeconds: 180.0
        cpuRequestedHours: 0.075
        cpuUsedHours: 0.015
        memoryRequestedGibHours: 0.1
        memoryUsedGibHours: 0.025
        storageRequestedGibHours: 0.5
        storageUsedGibHours: 0.15
      - startTime: '2027-01-15T00:00:00Z'
        requestedCoveredSeconds: 300.0
        usedCoveredSeconds: 300.0
        storageCoveredSeconds: 300.0
        cpuRequestedHours: 0.125
        cpuUsedHours: 0.025
        memoryRequestedGibHours: 0.16666666666666666
        memoryUsedGibHours: 0.041666666666666664
        storageRequestedGibHours: 0.8333333333333334
        storageUsedGibHours: 0.25
- context: users/deploy.json
  method: PeopleService/ListPeople
  request: {}
  response:
    error: PERMISSION_DENIED
    reason: ROLE_TOO_LOW
- context: users/deploy.json
  method: TenantService/GetTenantUsage
  request:
    month: 2027-01
    include_days: true
  response:
    month: 2027-01
    usages:
    - tenant: blog
      cluster: clusters/released
      total:
        startTime: '2027-01-14T23:57:00Z'
        requestedCoveredSeconds: 480.0
        usedCoveredSeconds: 480.0
        storageCoveredSeconds: 480.0
        cpuRequestedHours: 0.2
        cpuUsedHours: 0.04
        memoryRequestedGibHours: 0.26666666666666666
        memoryUsedGibHours: 0.06666666666666667
        storageRequestedGibHours: 1.3333333333333333
        storageUsedGibHours: 0.4
      days:
      - startTime: '2027-01-14T23:57:00Z'
        requestedCoveredSeconds: 180.0
        usedCoveredSeconds: 180.0
        storageCoveredSeconds: 180.0
        cpuRequestedHours: 0.075
        cpuUsedHours: 0.015
        memoryRequestedGibHours: 0.1
        memoryUsedGibHours: 0.025
        storageRequestedGibHours: 0.5
        storageUsedGibHours: 0.15
      - startTime: '2027-01-15T00:00:00Z'
        requestedCoveredSeconds: 300.0
        usedCoveredSeconds: 300.0
        storageCoveredSeconds: 300.0
        cpuRequestedHours: 0.125
        cpuUsedHours: 0.025
        memoryRequestedGibHours: 0.16666666666666666
        memoryUsedGibHours: 0.041666666666666664
        storageRequestedGibHours: 0.8333333333333334
        storageUsedGibHours: 0.25
- context: users/former-ci.json
  method: PeopleService/ListPeople
  request: {}
  response:
    error: PERMISSION_DENIED
    reason: PERSON_REVOKED
- context: users/former-ci.json
  method: TenantService/GetTenantUsage
  request:
    month: 2027-01
    include_days: true
  response:
    error: PERMISSION_DENIED
    reason: PERSON_REVOKED
- context: users/former.json
  method: PeopleService/ListPeople
  request: {}
  response:
    error: PERMISSION_DENIED
    reason: PERSON_REVOKED
- context: users/former.json
  method: TenantService/GetTenantUsage
  request:
    month: 2027-01
    include_days: true
  response:
    error: PERMISSION_DENIED
    reason: PERSON_REVOKED
- context: users/lasting.json
  method: PeopleService/ListPeople
  request: {}
  response:
    error: PERMISSION_DENIED
    reason: ROLE_TOO_LOW
- context: users/lasting.json
  method: TenantService/GetTenantUsage
  request:
    month: 2027-01
    include_days: true
  response:
    month: 2027-01
    usages:
    - tenant: blog
      cluster: clusters/released
      total:
        startTime: '2027-01-14T23:57:00Z'
        requestedCoveredSeconds: 480.0
        usedCoveredSeconds: 480.0
        storageCoveredSeconds: 480.0
        cpuRequestedHours: 0.2
        cpuUsedHours: 0.04
        memoryRequestedGibHours: 0.26666666666666666
        memoryUsedGibHours: 0.06666666666666667
        storageRequestedGibHours: 1.3333333333333333
        storageUsedGibHours: 0.4
      days:
      - startTime: '2027-01-14T23:57:00Z'
        requestedCoveredSeconds: 180.0
        usedCoveredSeconds: 180.0
        storageCoveredSeconds: 180.0
        cpuRequestedHours: 0.075
        cpuUsedHours: 0.015
        memoryRequestedGibHours: 0.1
        memoryUsedGibHours: 0.025
        storageRequestedGibHours: 0.5
        storageUsedGibHours: 0.15
      - startTime: '2027-01-15T00:00:00Z'
        requestedCoveredSeconds: 300.0
        usedCoveredSeconds: 300.0
        storageCoveredSeconds: 300.0
        cpuRequestedHours: 0.125
        cpuUsedHours: 0.025
        memoryRequestedGibHours: 0.16666666666666666
        memoryUsedGibHours: 0.041666666666666664
        storageRequestedGibHours: 0.8333333333333334
        storageUsedGibHours: 0.25
- context: users/rita.json
  method: PeopleService/ListPeople
  request: {}
  response:
    error: PERMISSION_DENIED
    reason: ROLE_TOO_LOW
- context: users/rita.json
  method: TenantService/GetTenantUsage
  request:
    month: 2027-01
    include_days: true
  response:
    month: 2027-01
    usages:
    - tenant: wiki
      cluster: clusters/released
      total:
        startTime: '2027-01-14T23:57:00Z'
        requestedCoveredSeconds: 480.0
        usedCoveredSeconds: 480.0
        storageCoveredSeconds: 480.0
        cpuRequestedHours: 0.26666666666666666
        cpuUsedHours: 0.13333333333333333
        memoryRequestedGibHours: 0.13333333333333333
        memoryUsedGibHours: 0.03333333333333333
        storageRequestedGibHours: 0.6666666666666666
        storageUsedGibHours: 0.4
      days:
      - startTime: '2027-01-14T23:57:00Z'
        requestedCoveredSeconds: 180.0
        usedCoveredSeconds: 180.0
        storageCoveredSeconds: 180.0
        cpuRequestedHours: 0.1
        cpuUsedHours: 0.05
        memoryRequestedGibHours: 0.05
        memoryUsedGibHours: 0.0125
        storageRequestedGibHours: 0.25
        storageUsedGibHours: 0.15
      - startTime: '2027-01-15T00:00:00Z'
        requestedCoveredSeconds: 300.0
        usedCoveredSeconds: 300.0
        storageCoveredSeconds: 300.0
        cpuRequestedHours: 0.16666666666666666
        cpuUsedHours: 0.08333333333333333
        memoryRequestedGibHours: 0.08333333333333333
        memoryUsedGibHours: 0.020833333333333332
        storageRequestedGibHours: 0.4166666666666667
        storageUsedGibHours: 0.25
