/** The parent's interface to the GPU process. Importing this module loads neither Dawn nor a driver. */

export type { FoundAdapter } from '../device/adapter.ts';
export { GpuHost, type GpuHostOptions, type GpuJobOptions } from './gpu-host.ts';
export type { GpuJobs, JobContext, JobHandler, JobHandlers, JobShape, JobShapes } from './protocol.ts';
export { checkGpu, type GpuSurvey, type SurveyOptions, surveyGpus } from './survey.ts';
