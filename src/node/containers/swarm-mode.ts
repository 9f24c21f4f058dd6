// Recognises a Docker Swarm that runs on the same engine as meshd.
import * as z from 'zod'

const memberInfo = z.object({
  Swarm: z.object({ LocalNodeState: z.enum(['active', 'pending', 'locked', 'error']) }),
})

/** Whether the engine's own response to `GET /info` shows it as a member of a Swarm. */
export const isSwarmMember = (info: unknown): boolean => memberInfo.safeParse(info).success

/** Whether a container with these labels is a task of the Swarm. meshd's tasks have Swarm's labels too. */
export const isSwarmTask = (labels: Readonly<Record<string, string>>): boolean =>
  'com.docker.swarm.task.id' in labels && !('mesh.task' in labels)
