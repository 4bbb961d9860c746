// Plan and apply a spec with one Helm chart, then write an admin kubeconfig that is valid for one hour.
// Run `npm ci && npm run build` first. The build reads the .proto files of this repository.
import { randomUUID } from "node:crypto";
import { readFileSync, rmSync, writeFileSync } from "node:fs";
import { basename, join } from "node:path";
import { promisify } from "node:util";
import * as grpc from "@grpc/grpc-js";
import { loadSync } from "@grpc/proto-loader";
import type { ProtoGrpcType } from "./build/types/clusters.js";
import type { ApplyClusterResponse__Output as ApplyResponse } from "./build/types/fairlead/api/v1/ApplyClusterResponse.js";
import type { ClusterSource } from "./build/types/fairlead/api/v1/ClusterSource.js";
import type { IssueKubeconfigResponse__Output as KubeconfigResponse } from "./build/types/fairlead/api/v1/IssueKubeconfigResponse.js";
import type { PlanClusterResponse__Output as PlanResponse } from "./build/types/fairlead/api/v1/PlanClusterResponse.js";

const USAGE = "Usage: node build/js/apply.js CREDENTIAL.json cluster.yaml NAMESPACE/NAME CHART.tgz [VALUES.yaml...]";
const PROTO_DIRECTORY = join(__dirname, "../../../../../proto");
const KUBECONFIG = "admin.kubeconfig";

function connect(credentialFile: string) {
  const definition = loadSync("fairlead/api/v1/clusters.proto", {
    includeDirs: [PROTO_DIRECTORY],
    longs: String,
    enums: String,
    defaults: true,
  });
  const api = (grpc.loadPackageDefinition(definition) as unknown as ProtoGrpcType).fairlead.api.v1;
  const { endpoint, fleet_id, authority, key, certificate } = JSON.parse(readFileSync(credentialFile, "utf8"));
  const tls = grpc.credentials.createSsl(Buffer.from(authority), Buffer.from(key), Buffer.from(certificate));
  const options = { "grpc.ssl_target_name_override": `controller.${fleet_id}` };
  return {
    clusters: new api.ClusterService(endpoint, tls, options),
    operations: new api.OperationService(endpoint, tls, options),
  };
}

// Run a unary call with a deadline. A plan can wait for Helm's dry run.
async function call<T>(start: (options: grpc.CallOptions, done: grpc.requestCallback<T>) => void): Promise<T> {
  return (await promisify(start)({ deadline: Date.now() + 30 * 60_000 }))!;
}

async function main([credentialFile, specFile, release, chartFile, ...valuesFiles]: string[]): Promise<void> {
  if (!chartFile) throw new Error(USAGE);
  const { clusters, operations } = connect(credentialFile);
  const source: ClusterSource = {
    specYaml: readFileSync(specFile, "utf8"),
    fileName: basename(specFile),
    charts: {
      [release]: {
        archive: readFileSync(chartFile),
        valuesYaml: valuesFiles.map((file) => readFileSync(file, "utf8")),
      },
    },
  };

  const plan = await call<PlanResponse>((options, done) => clusters.planCluster({ source }, options, done));
  for (const { action, release, chart } of plan.releases) console.log(`Plan: ${action} ${release} (${chart})`);
  if (plan.dataDeletions.length > 0) throw new Error("Not applied: the plan deletes data.");

  const change = { source, pin: plan.pin, requestId: randomUUID() }; // the pin rejects a plan that has changed
  const accepted = await call<ApplyResponse>((options, done) => clusters.applyCluster(change, options, done));
  let operation = accepted.operation!;
  for await (const response of operations.watchOperation({ name: operation.name })) operation = response.operation;
  if (operation.state !== "OPERATION_STATE_SUCCEEDED") {
    throw new Error(operation.error || "A newer revision superseded the operation.");
  }
  console.log(`${operation.cluster} is at revision ${operation.revision}.`);

  const access = { name: operation.cluster, generateKey: true, ttlSeconds: 3600 };
  const issued = await call<KubeconfigResponse>((options, done) => clusters.issueKubeconfig(access, options, done));
  rmSync(KUBECONFIG, { force: true }); // an existing file would keep its permissions
  writeFileSync(KUBECONFIG, issued.kubeconfig, { mode: 0o600 });
  console.log(`Wrote ${KUBECONFIG}.`);
}

main(process.argv.slice(2)).catch((error: Error) => {
  console.error(error.message); // for an invalid spec, the message names the first problems
  process.exitCode = 1;
});
