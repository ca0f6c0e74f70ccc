# A merge patch for the ConfigMap argocd-cm; see docs/guides/gitops.md.
data:
  resource.customizations.health.druid.gardener.cloud_Etcd: &check |
    local status = obj.status or {}
    local health = { status = "Healthy", message = "" }
    if status.lastOperation ~= nil then
      health.message = status.lastOperation.description
    end

    if status.observedGeneration ~= nil and status.observedGeneration ~= obj.metadata.generation then
      health.status = "Progressing"
      -- The conditions describe an earlier spec, unless an error keeps the operator from applying this one.
      if status.lastErrors == nil then
        return health
      end
    end

    local states = { Reconciling = "Progressing", Stalled = "Degraded" }
    for _, condition in ipairs(status.conditions or {}) do
      if condition.reason == "AwaitingOperator" then
        return { status = "Progressing", message = condition.message }
      end
      if states[condition.type] ~= nil and condition.status == "True" then
        return { status = states[condition.type], message = condition.message }
      end
    end
    return health
  resource.customizations.health.druid.gardener.cloud_EtcdOpsTask: *check
  resource.customizations.health.druid.gardener.cloud_EtcdCopyBackupsTask: *check
