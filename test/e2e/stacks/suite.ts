import type { ScenarioSuite } from '../engines/run-scenarios.ts'
import { secretNodeScenarios, secretScenarios } from './secret-scenarios.ts'
import { socketFailureScenarios, socketScenarios } from './socket-scenarios.ts'

/** The scenarios for stacks, secrets and jobs. */
export const stackSuite: ScenarioSuite = {
  concurrent: [...secretScenarios, ...socketScenarios],
  exclusive: [...secretNodeScenarios, ...socketFailureScenarios],
}
