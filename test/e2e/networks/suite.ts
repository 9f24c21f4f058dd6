import type { ScenarioSuite } from '../engines/run-scenarios.ts'
import { apiScenarios } from './api-scenarios.ts'

/** The scenarios for overlay networks. */
export const networkSuite: ScenarioSuite = {
  concurrent: [...apiScenarios],
  exclusive: [],
}
