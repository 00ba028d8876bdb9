//! Record batches and the descriptors of the protocol, as other programs see them.

mod batch_encoders;
mod batch_hostile;
mod batch_oracle;
mod descriptors;
mod generated;
