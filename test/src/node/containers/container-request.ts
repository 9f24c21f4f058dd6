import type { ContainerRequest } from '#node/containers/container-engine.ts'

/** Builds a complete request for the built-in image. Each container needs a different `taskId`. */
export function containerRequest(
  taskId: string,
  overrides: Partial<ContainerRequest> = {},
): ContainerRequest {
  return {
    taskId,
    name: `web.1.${taskId}`,
    image: 'meshd/whoami',
    command: [],
    args: [],
    env: [],
    labels: {},
    nanoCpus: 0,
    memoryBytes: 0,
    pidsLimit: 0,
    swapBytes: null,
    swappiness: null,
    settings: {},
    stopSignal: null,
    logDriver: null,
    registryAuth: null,
    hostPorts: [],
    targetPorts: [],
    identity: { task: taskId, slot: '1', node: 'node-1', service: 'web' },
    ...overrides,
  }
}
