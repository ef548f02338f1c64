//! What students do: the steps of the chapter, and the grading of their own nodes.

mod grade;
mod walkthrough;
