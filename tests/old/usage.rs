//! Suites that use a cluster as programs, published clients and deployments do.

pub mod clients;
pub mod console;
pub mod deployments;
pub mod discovery;
pub mod examples;
pub mod kubernetes;
pub mod logs;
pub mod recipes;
pub mod scenarios;
pub mod service;
pub mod tracing;
